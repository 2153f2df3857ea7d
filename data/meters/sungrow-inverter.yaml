# Source: evcc's template sungrow-inverter and the library pysungrow. Addresses are one less than in Sungrow's
# documents, and 32-bit values have the low word first.
name: Sungrow SG
about: Sungrow SG string inverters, with or without meter, over Modbus TCP
notes: Use the LAN port, or a WiNet-S dongle with current firmware and Modbus TCP enabled.
source: modbus
settings:
  host: { about: address of the inverter or its dongle }
  port: { about: Modbus TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 1 }
host: "{host}"
port: "{port}"
unit: "{unit}"
timeoutS: 10
values:
  - quantity: pv-power
    unit: W
    from: { register: 5030, kind: input, type: uint32, lowWordFirst: true, noneBits: true }
  # Without a meter, the total imported energy is 0 or invalid.
  - quantity: grid-power
    unit: W
    optional: true
    from:
      register: 5082
      kind: input
      type: int32
      lowWordFirst: true
      noneValue: 0x7fffffff
      optional: true
      when:
        - { register: 5098, kind: input, type: uint32, lowWordFirst: true, above: 0, below: 0xffffffff, optional: true }
  - quantity: pv-energy
    unit: kWh
    from: { register: 5003, kind: input, type: uint32, lowWordFirst: true, noneBits: true }
