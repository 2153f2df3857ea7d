"""A pymodbus server for modbus.test.ts.

Usage: modbus_server.py PORT DEVICES

DEVICES is a JSON list; the first device has unit id 1. SunSpec points and Huawei registers are given by name, so
their addresses, types and scaling come from pysunspec2 and huawei-solar, not from Heliotrope.
"""

import asyncio
import json
import struct
import sys

from huawei_solar.registers import REGISTERS
from pymodbus.server import StartAsyncTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice
from sunspec2.file.client import FileClientModel

SUNSPEC_BASE = 40_000
END_MODEL = b"\xff\xff\x00\x00"


def words(data: bytes) -> list[int]:
    return list(struct.unpack(f">{len(data) // 2}H", data))


def sunspec(models: list[dict]) -> dict[int, list[int]]:
    """Points that are not given are encoded as "not implemented"."""
    data = b"SunS"
    for points in [{"ID": 1, "Mn": "Test", "Md": "Test", "SN": "1"}, *models]:
        model = FileClientModel(model_id=points["ID"], data=points)
        body = model.get_mb()[4:]
        data += struct.pack(">HH", model.model_id, len(body) // 2) + body
    return {SUNSPEC_BASE: words(data + END_MODEL)}


def huawei(values: dict[str, float | None]) -> dict[int, list[int]]:
    """None is encoded as the register's invalid marker."""
    blocks = {}
    for name, value in values.items():
        register = REGISTERS[name]
        raw = register.invalid_value if value is None else round(value * register.gain)
        blocks[register.register] = words(struct.pack(f">{register.format}", raw))
    return blocks


def registers(blocks: dict) -> list[SimData]:
    return [SimData(int(at), values=values, datatype=DataType.REGISTERS) for at, values in blocks.items()] or [
        SimData(0, datatype=DataType.INVALID)
    ]


def device(unit: int, spec: dict) -> SimDevice:
    """Holding and input registers are separate, so a template that uses the wrong function code fails."""
    holding = spec.get("holding", {})
    if "sunspec" in spec:
        holding = sunspec(spec["sunspec"])
    elif "huawei" in spec:
        holding = huawei(spec["huawei"])
    coils, discrete = ([SimData(0, values=False, datatype=DataType.BITS)] for _ in range(2))
    blocks = (coils, discrete, registers(holding), registers(spec.get("input", {})))
    return SimDevice(id=unit, simdata=blocks)


if __name__ == "__main__":
    devices = [device(unit, spec) for unit, spec in enumerate(json.loads(sys.argv[2]), start=1)]
    asyncio.run(StartAsyncTcpServer(devices, address=("127.0.0.1", int(sys.argv[1]))))
