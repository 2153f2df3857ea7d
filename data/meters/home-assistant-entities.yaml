name: Home Assistant (entities)
about: Home Assistant entities that you specify
notes: Import and discharge are positive, as in Home Assistant. To invert a sign, use e.g. --set sign.grid-power=-1.
source: home-assistant
settings:
  host: { about: host name or IP address, default: homeassistant.local }
  port: { about: TCP port, default: 8123 }
  scheme: { about: "http, https, or auto to try TLS first", default: http }
  path: { about: "path prefix of a reverse proxy, like /ha", default: "" }
  token: { about: long-lived access token, secret: true }
  grid: { about: entity for grid power, optional: true }
  pv: { about: entity for PV power, optional: true }
  battery: { about: entity for battery power, optional: true }
  charge: { about: entity for the battery's state of charge, optional: true }
  load: { about: entity for household load, optional: true }
  compute: { about: "entity for this machine's power, such as a smart plug", optional: true }
url: "{scheme}://{host}:{port}{path}"
token: "{token}"
values:
  - { quantity: grid-power, from: { entity: "{grid}" } }
  - { quantity: pv-power, from: { entity: "{pv}" } }
  - { quantity: battery-power, from: { entity: "{battery}" } }
  - { quantity: battery-charge, from: { entity: "{charge}" } }
  - { quantity: load-power, from: { entity: "{load}" } }
  - { quantity: compute-power, from: { entity: "{compute}" } }
