# Source: docs.evcc.io/en/integrations/mqtt-api and evcc's server/mqtt.go. Older versions publish gridPower,
# batteryPower and batterySoc. Without a battery, no battery topic is published.
name: evcc (MQTT)
about: grid, PV, battery and consumption from evcc, through its MQTT broker
source: mqtt
aggregator: true
settings:
  host: { about: address of the broker }
  port: { about: TCP port, default: 1883 }
  user: { about: MQTT user name, optional: true }
  password: { about: password of that user, optional: true, secret: true }
  topic: { about: root topic configured in evcc, default: evcc }
url: "mqtt://{host}:{port}"
user: "{user}"
password: "{password}"
values:
  # Without a grid meter evcc publishes an estimate, which is not used.
  - quantity: grid-power
    unit: W
    optional: true
    from:
      first:
        - topic: "{topic}/site/grid/power"
          optional: true
          when: &metered
            # The broker retains the last values of an evcc that has crashed, and sets its status to offline.
            - &online { topic: "{topic}/status", is: online, isNot: offline, optional: true, otherwise: evcc is offline }
            - { topic: "{topic}/site/gridConfigured", is: "true", isNot: "false", optional: true }
        - { topic: "{topic}/site/gridPower", optional: true, when: *metered }
  - { quantity: pv-power, unit: W, from: { topic: "{topic}/site/pvPower", when: [*online] } }
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - { topic: "{topic}/site/battery/power", optional: true }
        - { topic: "{topic}/site/batteryPower", optional: true }
  - quantity: battery-charge
    unit: "%"
    optional: true
    from:
      first:
        - { topic: "{topic}/site/battery/soc", optional: true }
        - { topic: "{topic}/site/batterySoc", optional: true }
  # homePower excludes the loadpoints.
  - quantity: load-power
    unit: W
    from:
      sum:
        - { topic: "{topic}/site/homePower" }
        - { topic: "{topic}/loadpoints/1/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/2/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/3/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/4/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/5/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/6/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/7/chargePower", optional: true }
        - { topic: "{topic}/loadpoints/8/chargePower", optional: true }
