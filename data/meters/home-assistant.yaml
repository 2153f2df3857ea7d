name: Home Assistant
about: grid, PV and battery sensors from Home Assistant's Energy dashboard
notes: Create a long-lived access token on the Security tab of your profile. Choose power sensors under Settings → Dashboards → Energy.
source: home-assistant
settings:
  host: { about: host name or IP address, default: homeassistant.local }
  port: { about: TCP port, default: 8123 }
  scheme: { about: "http, https, or auto to try TLS first", default: http }
  path: { about: "path prefix of a reverse proxy, like /ha", default: "" }
  token: { about: long-lived access token, secret: true }
url: "{scheme}://{host}:{port}{path}"
token: "{token}"
values: energy-dashboard
