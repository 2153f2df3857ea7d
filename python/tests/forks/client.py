"""Stands for one `python` process, which `server.py` runs as a fork. Usage: client.py SOCKET ARGUMENT..."""

# The modules without an underscore take longer to import than all the rest takes to run.
import _signal
import _socket
import marshal
import os
import select
import sys

FORWARDED = ("SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM", "SIGUSR1", "SIGUSR2")

_, address, *arguments = sys.argv
# The listing includes its own descriptor, which is closed by now.
files = [int(name) for name in os.listdir("/proc/self/fd") if os.path.lexists(f"/proc/self/fd/{name}")]
request = marshal.dumps((os.getpid(), arguments, dict(os.environ), os.getcwd(), files))
server = _socket.socket(_socket.AF_UNIX)
server.connect(address)
rights = b"".join(number.to_bytes(4, sys.byteorder) for number in files)
server.sendmsg([len(request).to_bytes(4, "little")], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
server.sendall(request)

# The C handler writes each signal's number to the socket. A Python handler would not run for a signal
# that arrives just before the wait begins.
server.setblocking(False)
_signal.set_wakeup_fd(server.fileno())
for name in FORWARDED:
    _signal.signal(getattr(_signal, name), lambda *_: None)
select.select([server], [], [])
_signal.set_wakeup_fd(-1)
answer = server.recv(8)
if not answer:
    sys.exit(f"The fork server has ended. See {os.path.dirname(address)}/log.")
status = int(answer)
if status < 0:
    if -status != _signal.SIGKILL:
        _signal.signal(-status, _signal.SIG_DFL)
    os.kill(os.getpid(), -status)
os._exit(status)
