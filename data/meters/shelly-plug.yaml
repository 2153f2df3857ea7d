# shelly-api-docs.shelly.cloud, Switch: apower in W, aenergy.total in Wh. Production is negative on Gen3 and later,
# and positive on older models; evcc drops the sign too (meter/shelly.go).
name: Shelly Plus plug
about: a Shelly Plus, Pro or Gen3 switch or plug with power metering, e.g. for this machine
source: http
settings:
  host: { about: host name or IP address }
  channel: { about: "number of the switch, from 0", default: 0 }
  quantity: { about: "measured quantity: compute-power, pv-power, load-power", default: compute-power }
  password: { about: "device password, if one is set", optional: true, secret: true }
url: "http://{host}"
authorization: { kind: digest, user: admin, password: "{password}" }
values:
  - { quantity: "{quantity}", unit: W, absolute: true, from: { get: "/rpc/Switch.GetStatus?id={channel}", path: apower } }
