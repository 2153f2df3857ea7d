# Source: github.com/sunspec/models. Meter models 201 to 204 (integer) and 211 to 214 (float).
name: SunSpec meter
about: a meter at the grid connection with SunSpec over Modbus TCP
notes: Fronius Smart Meters have unit 200 or 240. SolarEdge reports feed-in as positive, so set sign=-1.
source: modbus
settings:
  host: { about: host name or IP address }
  port: { about: TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 1 }
host: "{host}"
port: "{port}"
unit: "{unit}"
values:
  - quantity: grid-power
    unit: W
    from:
      first:
        - { sunspec: [201, 202, 203, 204], offset: 18, type: int16, scaleFactor: 22 }
        - { sunspec: [211, 212, 213, 214], offset: 28, type: float32 }
  - quantity: export-energy
    unit: Wh
    optional: true
    from:
      first:
        - { sunspec: [201, 202, 203, 204], offset: 38, type: acc32, scaleFactor: 54 }
        - { sunspec: [211, 212, 213, 214], offset: 60, type: float32 }
  - quantity: import-energy
    unit: Wh
    optional: true
    from:
      first:
        - { sunspec: [201, 202, 203, 204], offset: 46, type: acc32, scaleFactor: 54 }
        - { sunspec: [211, 212, 213, 214], offset: 68, type: float32 }
