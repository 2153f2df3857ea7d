# Source: the library huawei-solar (registers.py) and evcc's template huawei-sun2000-hybrid. Huawei counts export and
# charging as positive, and marks an invalid value with the highest number of its type.
name: Huawei SUN2000
about: SUN2000 inverters, with or without LUNA2000 battery and power meter, over Modbus TCP
notes: Enable Modbus TCP in the communication settings with an installer account. The device accepts one client.
source: modbus
settings:
  host: { about: address of the inverter or its dongle }
  port: { about: Modbus TCP port, default: 502 }
  unit: { about: Modbus unit id, default: 1 }
host: "{host}"
port: "{port}"
unit: "{unit}"
timeoutS: 15
connectDelayS: 1
requestDelayS: 0.05
values:
  # DC input power. The AC power (32080) includes the battery.
  - { quantity: pv-power, unit: W, from: { register: 32064, type: int32, noneValue: 0x7fffffff } }
  - quantity: grid-power
    unit: W
    sign: -1
    optional: true
    from:
      register: 37113
      type: int32
      noneValue: 0x7fffffff
      # Meter status: 0 offline, 1 normal.
      when: [{ register: 37100, type: uint16, noneBits: true, is: 1, isNot: 0 }]
  # Battery status: 0 offline, 1 standby, 2 running, 3 fault, 4 sleep. The registers from 37760 cover all battery
  # units; those from 37000 cover the first.
  - quantity: battery-power
    unit: W
    sign: -1
    optional: true
    from:
      first:
        - register: 37765
          type: int32
          noneValue: 0x7fffffff
          when: &anyUnit [{ register: 37762, type: uint16, noneBits: true, is: [1, 2, 3, 4], isNot: 0 }]
        - register: 37001
          type: int32
          noneValue: 0x7fffffff
          when: &firstUnit [{ register: 37000, type: uint16, noneBits: true, is: [1, 2, 3, 4], isNot: 0 }]
  - quantity: battery-charge
    unit: "%"
    scale: 0.1
    optional: true
    from:
      first:
        - { register: 37760, type: uint16, noneBits: true, when: *anyUnit }
        - { register: 37004, type: uint16, noneBits: true, when: *firstUnit }
  # DC input energy. The yield (32106) is AC, and includes the battery's discharge.
  - quantity: pv-energy
    unit: kWh
    scale: 0.01
    optional: true
    from: { register: 32108, type: uint32, noneBits: true, optional: true }
