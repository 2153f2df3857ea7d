# shelly-api-docs.shelly.cloud, EM and EMData: total_act_power in W, energies in Wh.
name: Shelly Pro 3EM
about: three-phase meter at the grid connection (Shelly Pro 3EM, 3EM Gen3), profile triphase
source: http
settings:
  host: { about: host name or IP address }
  password: { about: "device password, if one is set", optional: true, secret: true }
url: "http://{host}"
authorization: { kind: digest, user: admin, password: "{password}" }
values:
  - { quantity: grid-power, unit: W, from: { get: "/rpc/EM.GetStatus?id=0", path: total_act_power } }
  - { quantity: import-energy, unit: Wh, from: { get: "/rpc/EMData.GetStatus?id=0", path: total_act } }
  - { quantity: export-energy, unit: Wh, from: { get: "/rpc/EMData.GetStatus?id=0", path: total_act_ret } }
