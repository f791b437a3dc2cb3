# Namespaces, capabilities and seccomp confine a container. This adds a second barrier before the host's kernel settings,
# and keeps the host's profiles from attaching to programs of the image.
profile shoal-default flags=(attach_disconnected, mediate_deleted) {
  # Programs that are executed keep this profile.
  file,
  capability,
  network,
  unix,

  # seccomp refuses the kernel's crypto API and the hypervisor's sockets too, but it cannot see the arguments of socketcall.
  deny network alg,
  deny network vsock,

  # Even with CAP_SYS_ADMIN: a new mount of /proc or /sys would escape the paths below.
  deny mount,
  umount,

  # The profile of the other side decides what it may do to a container.
  signal receive,
  ptrace (readby, tracedby),
  signal send peer=shoal-default,
  ptrace (read, trace) peer=shoal-default,

  # In /proc, only the directories of processes are writable.
  deny /proc/[^0-9]** w,
  deny /proc/{kcore,sysrq-trigger} r,

  # In /sys, only /sys/fs/cgroup is. No rule can make an exception to a denial, so these name all the rest.
  deny /sys/{[^f],f[^s],fs/[^c],fs/c[^g]}** wl,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** r,
}
