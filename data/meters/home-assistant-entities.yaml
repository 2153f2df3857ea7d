name: Home Assistant (entities)
about: entities of Home Assistant that you name yourself
notes: Signs as Home Assistant's own, import and discharge positive; --set sign.grid-power=-1 turns one.
source: home-assistant
settings:
  host: { about: its address, default: homeassistant.local }
  port: { about: its port, default: 8123 }
  scheme: { about: "http, https, or auto to try TLS first", default: http }
  path: { about: "path prefix of a reverse proxy, like /ha", default: "" }
  token: { about: long-lived access token, secret: true }
  grid: { about: entity of the grid's power, optional: true }
  pv: { about: entity of the panels' power, optional: true }
  battery: { about: entity of the battery's power, optional: true }
  charge: { about: entity of the battery's charge, optional: true }
  load: { about: entity of the household's power, optional: true }
  compute: { about: "entity of this machine's power, as of a smart plug", optional: true }
url: "{scheme}://{host}:{port}{path}"
token: "{token}"
values:
  - { quantity: grid-power, from: { entity: "{grid}" } }
  - { quantity: pv-power, from: { entity: "{pv}" } }
  - { quantity: battery-power, from: { entity: "{battery}" } }
  - { quantity: battery-charge, from: { entity: "{charge}" } }
  - { quantity: load-power, from: { entity: "{load}" } }
  - { quantity: compute-power, from: { entity: "{compute}" } }
