# SMA Modbus profile: GridMs.TotW 30775, Metering.TotWhOut 30513. At night the registers report "not available".
name: SMA inverter
about: Sunny Boy, Sunny Tripower and others over Modbus TCP
notes: Enable the Modbus TCP server under Device parameters → External communication.
source: modbus
settings:
  host: { about: host name or IP address }
  port: { about: TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 3 }
host: "{host}"
port: "{port}"
unit: "{unit}"
values:
  - { quantity: pv-power, unit: W, none: 0, from: { register: 30775, kind: input, type: int32, noneBits: true } }
  - { quantity: pv-energy, unit: Wh, from: { register: 30513, kind: input, type: uint64, noneBits: true } }
