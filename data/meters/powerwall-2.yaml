# Uses the gateway's local API, which Powerwall 3 lacks. Import and discharge are positive.
name: Tesla Powerwall 2
about: Powerwall 2 and Powerwall+ through the gateway's local API
notes: By default the password is the last five characters of the one on the gateway's label.
source: http
settings:
  host: { about: address of the gateway }
  password: { about: password of the user "customer", secret: true }
  email: { about: email address of your account, default: customer@customer.domain }
url: "https://{host}"
selfSigned: true
timeoutS: 10
login:
  post: /api/login/Basic
  body: { username: customer, password: "{password}", email: "{email}" }
  cookies: true
values:
  - { quantity: grid-power, unit: W, from: { get: /api/meters/aggregates, path: site.instant_power } }
  - quantity: pv-power
    unit: W
    optional: true
    from: { get: /api/meters/aggregates, path: solar.instant_power, optional: true }
  - { quantity: battery-power, unit: W, from: { get: /api/meters/aggregates, path: battery.instant_power } }
  - { quantity: battery-charge, unit: "%", from: { get: /api/system_status/soe, path: percentage } }
  - quantity: mains
    unit: on/off
    # States as in the libraries tesla-powerwall and pypowerwall.
    # During SystemTransitionToGrid the last known state holds.
    from:
      get: /api/system_status/grid_status
      path: grid_status
      is: SystemGridConnected
      isNot:
        [SystemIslandedActive, SystemIslandedReady, SystemTransitionToIsland, SystemMicroGridFaulted, SystemWaitForUser]
