# shelly-api-docs.shelly.cloud, EM1: act_power in W. For PV the clamp's direction does not matter.
name: Shelly EM
about: one clamp of a Shelly Pro EM or EM Gen3
source: http
settings:
  host: { about: host name or IP address }
  channel: { about: "number of the clamp, from 0", default: 0 }
  quantity: { about: "measured quantity: grid-power, pv-power, load-power, compute-power", default: grid-power }
  password: { about: "device password, if one is set", optional: true, secret: true }
url: "http://{host}"
authorization: { kind: digest, user: admin, password: "{password}" }
values:
  - { quantity: "{quantity}", unit: W, absolute: true, from: { get: "/rpc/EM1.GetStatus?id={channel}", path: act_power } }
