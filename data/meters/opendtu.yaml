# Source: OpenDTU's web API and src/Datastore.cpp. The total keeps the last power of an unreachable inverter.
name: OpenDTU
about: Hoymiles inverters (balcony panels) through OpenDTU
source: http
settings:
  host: { about: host name or IP address }
  password: { about: "admin password, if read-only access is disabled", optional: true, secret: true }
url: "http://{host}"
authorization: { kind: basic, user: admin, password: "{password}" }
values:
  # Hoymiles inverters are powered by their panels: when none is reachable, production is taken as 0 W.
  - quantity: pv-power
    unit: W
    none: 0
    from:
      get: /api/livedata/status
      path: total.Power.v
      when:
        - { get: /api/livedata/status, path: "inverters[reachable=true]", aggregate: count, optional: true }
        - get: /api/livedata/status
          path: inverters[reachable=false][producing=true]
          aggregate: count
          below: 1
          optional: true
          otherwise: its total includes the last power of an unreachable inverter; enable "Zero runtime data" for it
  - { quantity: pv-energy, unit: kWh, from: { get: /api/livedata/status, path: total.YieldTotal.v } }
