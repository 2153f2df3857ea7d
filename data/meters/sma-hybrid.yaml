# Source: SMA Modbus profile, as in evcc's template sma-hybrid. DcMs.Watt 30773, 30961 and 30967 (three strings),
# Metering.GridMs.TotWIn 30865 and TotWOut 30867, BatChrg 31393, BatDsch 31395, Bat.ChaStt 30845.
name: SMA hybrid inverter
about: Sunny Boy and Sunny Tripower Smart Energy with or without battery and energy meter, over Modbus TCP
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
  - quantity: pv-power
    unit: W
    none: 0
    from:
      sum:
        - register: 30773
          kind: input
          type: int32
          noneBits: true
          optional: true
          # Every hybrid inverter has this register, even at night. Another device must not read as 0 W.
          when: [{ register: 30773, kind: input, type: int32, below: 0x80000000, otherwise: it has no register 30773 }]
        - { register: 30961, kind: input, type: int32, noneBits: true, optional: true }
        - { register: 30967, kind: input, type: int32, noneBits: true, optional: true }
  - quantity: grid-power
    unit: W
    optional: true
    from:
      sum:
        - { register: 30865, kind: input, type: int32, noneBits: true }
        - { register: 30867, kind: input, type: int32, noneBits: true, scale: -1 }
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - sum:
            - { register: 31395, kind: input, type: uint32, noneBits: true, optional: true }
            - { register: 31393, kind: input, type: uint32, noneBits: true, optional: true, scale: -1 }
        # Current in mA, positive while discharging, times voltage in 0.01 V.
        - product:
            - { register: 30843, kind: input, type: int32, noneBits: true }
            - { register: 30851, kind: input, type: uint32, noneBits: true }
          scale: 0.00001
        # A battery in standby reports a state of charge but no power, which counts as 0 W.
        - { register: 30845, kind: input, type: uint32, noneBits: true, scale: 0 }
  - quantity: battery-charge
    unit: "%"
    optional: true
    from: { register: 30845, kind: input, type: uint32, noneBits: true }
