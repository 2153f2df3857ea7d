# Victron, CCGX Modbus TCP register list, service com.victronenergy.system. Charging is positive.
# A disconnected component reads as 0 (dbus_modbustcp, Mappings::getValue); only victron-mqtt can detect that.
name: Victron GX
about: Cerbo GX, Venus GX and others over Modbus TCP
notes: Enable Settings → Integrations → Modbus TCP server. Disconnected components read as 0; victron-mqtt detects them.
source: modbus
settings:
  host: { about: address of the GX device, default: venus.local }
  port: { about: TCP port, default: 502 }
host: "{host}"
port: "{port}"
unit: 100
values:
  - quantity: grid-power
    unit: W
    from: { sum: [{ register: 820, type: int16 }, { register: 821, type: int16 }, { register: 822, type: int16 }] }
  - quantity: pv-power
    unit: W
    from:
      sum:
        # PV on the AC output, on the AC input, and DC-coupled.
        - { register: 808, type: uint16 }
        - { register: 809, type: uint16 }
        - { register: 810, type: uint16 }
        - { register: 811, type: uint16 }
        - { register: 812, type: uint16 }
        - { register: 813, type: uint16 }
        - { register: 850, type: uint16 }
  - { quantity: battery-power, unit: W, sign: -1, from: { register: 842, type: int16 } }
  - { quantity: battery-charge, unit: "%", from: { register: 843, type: uint16 } }
