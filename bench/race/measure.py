"""Runs a command, and writes its start, end, CPU time and upload as JSON: `measure.py FILE COMMAND…`.

The CPU time includes every descendant, also one that outlives its parent. The upload is that of the network namespace.
"""

import contextlib
import ctypes
import json
import os
import resource
import sys
import time

PR_SET_CHILD_SUBREAPER = 36

file, command = sys.argv[1], sys.argv[2:]
if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
    sys.exit("Cannot adopt the command's orphaned processes.")
began = time.time()
_, status = os.waitpid(os.posix_spawnp(command[0], command, os.environ), 0)
ended = time.time()
with contextlib.suppress(ChildProcessError):
    while True:
        os.wait()
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
with open("/sys/class/net/eth0/statistics/tx_bytes") as counter, open(file, "w") as out:
    times = {"beganMs": 1000 * began, "endedMs": 1000 * ended, "cpuS": usage.ru_utime + usage.ru_stime}
    json.dump({**times, "sentBytes": int(counter.read())}, out)
sys.exit(os.waitstatus_to_exitcode(status))
