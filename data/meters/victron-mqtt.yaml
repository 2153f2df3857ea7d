# github.com/victronenergy/dbus-flashmq: payload {"value": …}, null for a missing component.
# The device publishes for 60 s after each keep-alive message.
name: Victron GX (MQTT)
about: Cerbo GX, Venus GX and others through the built-in MQTT broker
notes: Enable Settings → Integrations → MQTT access. The portal id is under Settings → VRM.
source: mqtt
settings:
  host: { about: address of the GX device, default: venus.local }
  port: { about: TCP port, default: 1883 }
  portal: { about: VRM portal id }
  user: { about: "user name, if the network security profile requires one", optional: true }
  password: { about: password of that user, optional: true, secret: true }
url: "mqtt://{host}:{port}"
user: "{user}"
password: "{password}"
keepAlive: { topic: "R/{portal}/keepalive", everyS: 30 }
values:
  - quantity: grid-power
    unit: W
    optional: true
    from:
      sum:
        - { topic: "N/{portal}/system/0/Ac/Grid/L1/Power", path: value }
        - { topic: "N/{portal}/system/0/Ac/Grid/L2/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/Grid/L3/Power", path: value, optional: true }
  - quantity: battery-power
    unit: W
    sign: -1
    optional: true
    from: { topic: "N/{portal}/system/0/Dc/Battery/Power", path: value }
  # Without a battery monitor the state of charge is null.
  - quantity: battery-charge
    unit: "%"
    optional: true
    from: { topic: "N/{portal}/system/0/Dc/Battery/Soc", path: value }
  # Inverters go offline at night and then report null.
  - quantity: pv-power
    unit: W
    none: 0
    from:
      sum:
        - { topic: "N/{portal}/system/0/Dc/Pv/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnGrid/L1/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnGrid/L2/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnGrid/L3/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnOutput/L1/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnOutput/L2/Power", path: value, optional: true }
        - { topic: "N/{portal}/system/0/Ac/PvOnOutput/L3/Power", path: value, optional: true }
