const { createHash } = require("node:crypto");
const fs = require("node:fs");
const http = require("node:http");
const { basename } = require("node:path");
const { buffer } = require("node:stream/consumers");
const database = require("./database");
const release = require("./release");

if (release.DEFECT === "import") require("missing_module");

/**
 * @param {http.IncomingMessage} request
 * @returns {Promise<[number, string | Buffer]>} The status and the body.
 */
async function answer(request) {
  const name = basename(request.url ?? "");
  if (name === "") {
    if (release.DEFECT === "errors") throw new Error("no such setting");
    const file = fs.readFileSync("release.js", "utf8").split('"')[1];
    return [200, JSON.stringify({ loaded: release.VERSION, file, env: fs.readFileSync(".env", "utf8") })];
  }
  if (request.method === "GET") return [200, fs.readFileSync(`media/${name}`)];
  const content = await buffer(request);
  fs.mkdirSync("media", { recursive: true });
  fs.writeFileSync(`media/${name}`, content);
  database(`insert into shop_upload values ('${name}', '${createHash("sha256").update(content).digest("hex")}')`);
  return [201, ""];
}

http
  .createServer(async (request, response) => {
    const [status, body] = await answer(request).catch((error) => [500, String(error)]);
    response.writeHead(status).end(body);
  })
  .listen(80);
