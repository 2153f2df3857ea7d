# Source: github.com/sunspec/models. Inverter models 101 to 103 (integer), 111 to 113 (float) and 701. The AC power
# of a hybrid inverter includes its battery, so PV is then the sum of the strings in model 160.
name: SunSpec inverter
about: any inverter with SunSpec over Modbus TCP (Fronius, SolarEdge, SMA, Kostal, …)
notes: Enable Modbus TCP with SunSpec in the inverter's settings. SolarEdge uses port 1502; SMA uses unit 126.
source: modbus
settings:
  host: { about: host name or IP address }
  port: { about: TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 1 }
host: "{host}"
port: "{port}"
unit: "{unit}"
values:
  # An inverter that sleeps at night reports "not implemented".
  - quantity: pv-power
    unit: W
    none: 0
    from:
      first:
        - { sunspec: [101, 102, 103], offset: 14, type: int16, scaleFactor: 15, unlessHybrid: true }
        - { sunspec: [111, 112, 113], offset: 22, type: float32, unlessHybrid: true }
        - { sunspec: [701], offset: 10, type: int16, scaleFactor: 116, unlessHybrid: true }
        - { sunspec: [160], modules: pv, offset: 11, type: uint16, scaleFactor: 4 }
  - quantity: pv-energy
    unit: Wh
    optional: true
    from:
      first:
        - { sunspec: [101, 102, 103], offset: 24, type: acc32, scaleFactor: 26, unlessHybrid: true }
        - { sunspec: [111, 112, 113], offset: 32, type: float32, unlessHybrid: true }
        - { sunspec: [701], offset: 19, type: uint64, scaleFactor: 120, unlessHybrid: true }
        - { sunspec: [160], modules: pv, offset: 12, type: acc32, scaleFactor: 5 }
