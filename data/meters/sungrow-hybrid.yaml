# Source: evcc's template sungrow-hybrid and the library pysungrow. Addresses are one less than in Sungrow's
# documents, and 32-bit values have the low word first.
name: Sungrow SH
about: Sungrow SH hybrid inverters, with or without battery and meter, over Modbus TCP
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
    from: { register: 5016, kind: input, type: uint32, lowWordFirst: true, noneBits: true }
  # Without a meter, the total imported energy is 0 or invalid.
  - quantity: grid-power
    unit: W
    sign: -1
    optional: true
    from:
      register: 13009
      kind: input
      type: int32
      lowWordFirst: true
      noneValue: 0x7fffffff
      optional: true
      when:
        - { register: 13036, kind: input, type: uint32, lowWordFirst: true, above: 0, below: 0xffffffff, optional: true }
  # Newer firmware reports charging as negative. Older firmware reports the magnitude, and marks charging by bit 1
  # of the running state (13000) or by a negative current (13020).
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - register: 13021
          kind: input
          type: int16
          scale: -1
          when:
            # Without a battery, the total charged energy is 0 or invalid.
            - &installed
              { register: 13040, kind: input, type: uint32, lowWordFirst: true, above: 0, below: 0xffffffff, optional: true }
            - &unsigned { register: 13021, kind: input, type: int16, above: 0 }
            - { register: 13000, kind: input, type: uint16, mask: 2 }
        - register: 13021
          kind: input
          type: int16
          scale: -1
          when: [*installed, *unsigned, { register: 13020, kind: input, type: int16, below: 0 }]
        - { register: 13021, kind: input, type: int16, when: [*installed] }
  - quantity: battery-charge
    unit: "%"
    scale: 0.1
    optional: true
    from: { register: 13022, kind: input, type: uint16, noneBits: true, when: [*installed] }
  - quantity: pv-energy
    unit: kWh
    scale: 0.1
    from: { register: 13002, kind: input, type: uint32, lowWordFirst: true, noneBits: true }
