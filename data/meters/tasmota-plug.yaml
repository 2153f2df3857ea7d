# tasmota.github.io/docs/JSON-Status-Responses: Status 8 (sensors), StatusSNS.ENERGY.Power in W.
# The value is a list on devices with several channels.
name: Tasmota plug
about: a Tasmota plug with power metering, e.g. for this machine
source: http
settings:
  host: { about: host name or IP address }
  quantity: { about: "measured quantity: compute-power, pv-power, load-power", default: compute-power }
  channel: { about: "channel number, from 0", default: 0 }
  user: { about: user name of the web interface, default: admin }
  password: { about: "device password, if one is set", default: "", secret: true }
url: "http://{host}"
values:
  - quantity: "{quantity}"
    unit: W
    absolute: true
    from: { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: "StatusSNS.ENERGY.Power[{channel}]" }
