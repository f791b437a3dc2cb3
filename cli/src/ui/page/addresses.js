// IP addresses as users type them. All functions are pure.

/**
 * Whether the subnet has the address.
 * @param {string} subnet
 * @param {string} address It may end with the length of a prefix.
 */
export function contains(subnet, address) {
  const [first, wanted] = [subnet, address].map(bits);
  return (
    wanted !== '' && wanted.length === first.length && wanted.startsWith(first.slice(0, Number(subnet.split('/')[1])))
  );
}

/**
 * The address as the cluster writes it, without the length of a prefix. Any other text stays as it is.
 * @param {string} text
 */
export function normal(text) {
  const [address] = text.trim().split('/');
  if (/^\d+(\.\d+){3}$/.test(address)) return address;
  return URL.parse(`http://[${address}]`)?.hostname.slice(1, -1) ?? text;
}

/**
 * The binary digits of an address. Empty if the text is none.
 * @param {string} text
 */
function bits(text) {
  const address = normal(text);
  const digits = (/** @type {string[]} */ parts, /** @type {number} */ radix, /** @type {number} */ width) =>
    parts.map((part) => Number.parseInt(part, radix).toString(2).padStart(width, '0')).join('');
  if (/^\d+(\.\d+){3}$/.test(address)) return digits(address.split('.'), 10, 8);
  if (!URL.canParse(`http://[${address}]`)) return '';
  const [head, tail = ''] = address.split('::').map((half) => digits(half.split(':').filter(Boolean), 16, 16));
  return head + tail.padStart(128 - head.length, '0');
}
