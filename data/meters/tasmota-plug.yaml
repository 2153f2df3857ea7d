# tasmota.github.io/docs/JSON-Status-Responses: Status 8 (sensors), StatusSNS.ENERGY.Power in W; a list where there are several channels.
name: Tasmota plug
about: a plug with Tasmota that measures, as in front of this machine
source: http
settings:
  host: { about: its address }
  quantity: { about: "what it measures: compute-power, pv-power, load-power", default: compute-power }
  channel: { about: "of several, from 0", default: 0 }
  user: { about: user of its web page, default: admin }
  password: { about: "its password, where one is set", default: "", secret: true }
url: "http://{host}"
values:
  - quantity: "{quantity}"
    unit: W
    absolute: true
    from: { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: "StatusSNS.ENERGY.Power[{channel}]" }
