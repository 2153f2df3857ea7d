# Source: docs.evcc.io/en/reference/state and evcc's core/site.go. Import and discharge are positive.
# Three formats: before 0.207 the state is wrapped in `result`; up to 0.300 battery totals are batteryPower and
# batterySoc beside a list `battery`; later they are battery.power and battery.soc.
name: evcc
about: grid, PV, battery and consumption from evcc
source: http
aggregator: true
settings:
  host: { about: address of evcc, default: evcc.local }
  port: { about: HTTP port, default: 7070 }
url: "http://{host}:{port}"
values:
  # Without a grid or PV meter, evcc publishes an estimate in its place. That is not a measurement.
  - quantity: grid-power
    unit: W
    optional: true
    from:
      first:
        - { get: /api/state, path: grid.power, when: [{ get: /api/state, path: gridConfigured, optional: true }] }
        - get: /api/state
          path: result.grid.power
          when: [{ get: /api/state, path: result.gridConfigured, optional: true }]
        - get: /api/state
          path: result.gridPower
          when: [{ get: /api/state, path: result.gridConfigured, optional: true }]
  - quantity: pv-power
    unit: W
    optional: true
    from:
      first:
        - get: /api/state
          path: pvPower
          when: [{ get: /api/state, path: "pv[*]", aggregate: count, optional: true }]
        - get: /api/state
          path: result.pvPower
          when: [{ get: /api/state, path: "result.pv[*]", aggregate: count, optional: true }]
  # Without a battery, `battery` is null, empty or missing. A battery with unknown field names is an error.
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - { get: /api/state, path: battery.power, when: [{ get: /api/state, path: "battery[*]", aggregate: count }] }
        - { get: /api/state, path: batteryPower }
        - { get: /api/state, path: result.batteryPower }
        - { get: /api/state, path: result.battery.power }
  - quantity: battery-charge
    unit: "%"
    optional: true
    from:
      first:
        - { get: /api/state, path: battery.soc, when: [{ get: /api/state, path: "battery[*]", aggregate: count }] }
        - { get: /api/state, path: batterySoc }
        - { get: /api/state, path: result.batterySoc }
        - { get: /api/state, path: result.battery.soc }
  # homePower excludes the loadpoints.
  - quantity: load-power
    unit: W
    from:
      first:
        - sum:
            - { get: /api/state, path: homePower }
            - { get: /api/state, path: "loadpoints[*].chargePower", aggregate: sum, optional: true }
        - sum:
            - { get: /api/state, path: result.homePower }
            - { get: /api/state, path: "result.loadpoints[*].chargePower", aggregate: sum, optional: true }
