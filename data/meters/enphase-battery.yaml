# Source: pyenphase (updaters/ensemble.py) and evcc issue 9478. Discharge is positive. While sc_stream is disabled,
# the live data keeps old values, and the ensemble pages are read instead.
name: Enphase IQ Battery
about: IQ Battery behind an IQ Gateway; firmware 7 and later
notes: It uses the same access token as enphase-envoy.
source: http
settings:
  host: { about: address of the gateway, default: envoy.local }
  token: { about: access token of the gateway, secret: true }
url: "https://{host}"
selfSigned: true
timeoutS: 15
authorization: { kind: bearer, token: "{token}" }
values:
  - quantity: battery-power
    unit: mW
    from:
      first:
        - get: /ivp/livedata/status
          path: meters.storage.agg_p_mw
          when: [{ get: /ivp/livedata/status, path: connection.sc_stream, is: enabled, isNot: disabled, optional: true }]
        # The key ends with a colon.
        - { get: /ivp/ensemble/power, path: '["devices:"][*].real_power_mw', aggregate: sum }
  - quantity: battery-charge
    unit: "%"
    from:
      first:
        - get: /ivp/livedata/status
          path: meters.soc
          when: [{ get: /ivp/livedata/status, path: connection.sc_stream, is: enabled, isNot: disabled, optional: true }]
        - { get: /ivp/ensemble/secctrl, path: ENC_agg_soc }
        - { get: /ivp/ensemble/inventory, path: "[type=ENCHARGE].devices[*].percentFull", aggregate: mean }
