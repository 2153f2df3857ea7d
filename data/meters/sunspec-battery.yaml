# SunSpec models 802 (battery bank), 124 (storage), 713 (storage of the newer set): github.com/sunspec/models.
name: SunSpec battery
about: a battery with SunSpec over Modbus TCP
notes: The state of charge comes from model 802, 124 or 713, and the power from model 802 or 160.
source: modbus
settings:
  host: { about: host name or IP address }
  port: { about: TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 1 }
host: "{host}"
port: "{port}"
unit: "{unit}"
values:
  - quantity: battery-charge
    unit: "%"
    optional: true
    from:
      first:
        - { sunspec: [802], offset: 11, type: uint16, scaleFactor: 56 }
        - { sunspec: [124], offset: 8, type: uint16, scaleFactor: 22 }
        - { sunspec: [713], offset: 4, type: uint16, scaleFactor: 8 }
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - { sunspec: [802], offset: 47, type: int16, scaleFactor: 63, optional: true }
        - sum:
            - { sunspec: [160], modules: discharge, offset: 11, type: uint16, scaleFactor: 4, optional: true }
            - { sunspec: [160], modules: charge, offset: 11, type: uint16, scaleFactor: 4, optional: true, scale: -1 }
