# Source: pyenphase (updaters/production.py). A current transformer that is not installed has activeCount 0 and
# reports noise. PV then comes from the microinverters, which report every few minutes.
name: Enphase Envoy
about: IQ Gateway (Envoy) with or without meters; firmware 7 and later
notes: The token is valid for a year. See Enphase's page "Accessing IQ Gateway local APIs" to get one.
source: http
settings:
  host: { about: host name or IP address, default: envoy.local }
  token: { about: access token of the gateway, secret: true }
url: "https://{host}"
selfSigned: true
timeoutS: 15
authorization: { kind: bearer, token: "{token}" }
values:
  - quantity: pv-power
    unit: W
    from:
      first:
        - get: "/production.json?details=1"
          path: production[measurementType=production].wNow
          when:
            - get: "/production.json?details=1"
              path: production[measurementType=production].activeCount
              optional: true
        - { get: "/production.json?details=1", path: "production[type=inverters].wNow" }
  - quantity: grid-power
    unit: W
    optional: true
    from:
      get: "/production.json?details=1"
      path: consumption[measurementType=net-consumption].wNow
      optional: true
      when:
        - get: "/production.json?details=1"
          path: consumption[measurementType=net-consumption].activeCount
          optional: true
  - quantity: pv-energy
    unit: Wh
    from:
      first:
        - get: "/production.json?details=1"
          path: production[measurementType=production].whLifetime
          when:
            - get: "/production.json?details=1"
              path: production[measurementType=production].activeCount
              optional: true
        - { get: "/production.json?details=1", path: "production[type=inverters].whLifetime" }
