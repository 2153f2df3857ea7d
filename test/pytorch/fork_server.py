"""Starts engine processes as forks of one Python that has imported PyTorch and transformers.

`fork_server.py serve SOCKET` runs until its standard input closes. `fork_server.py connect SOCKET` stands
for `python -m heliotrope.engine 1`: it has the server start that engine, and ends with it.
"""

import os
import socket
import sys

_, role, address, *arguments = sys.argv


def connect() -> None:
    assert arguments == ["-m", "heliotrope.engine", "1"], arguments
    with socket.socket(socket.AF_UNIX) as server:
        server.connect(address)
        server.sendall(os.environ["HELIOTROPE_ENGINE"].encode())
        server.shutdown(socket.SHUT_WR)
        server.recv(1)


def serve() -> None:
    import gc
    import select

    from heliotrope import _toolchain

    _toolchain.avoid_unusable_triton()
    gc.disable()
    import torch._dynamo  # noqa: F401
    import transformers.modeling_utils  # noqa: F401
    import transformers.models.auto.modeling_auto  # noqa: F401

    import heliotrope.engine.operations  # noqa: F401
    from heliotrope.engine.__main__ import main

    gc.freeze()
    gc.enable()
    with socket.create_server(address, family=socket.AF_UNIX) as listener:
        print("ready", flush=True)
        while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
            with listener.accept()[0] as client:
                if os.fork() == 0:
                    os.environ["HELIOTROPE_ENGINE"] = client.makefile().read()
                    sys.argv[1:] = ["1"]
                    main()
    os._exit(0)


{"connect": connect, "serve": serve}[role]()
