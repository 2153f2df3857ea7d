# Names of variables: networkupstools.org, "NUT command and variable naming scheme". Many a UPS says its load in percent alone.
name: UPS (Network UPS Tools)
about: power, charge and mains of a UPS behind a server of NUT
source: nut
settings:
  host: { about: address of its server, default: 127.0.0.1 }
  port: { about: its port, default: 3493 }
  ups: { about: name of the UPS in ups.conf, default: ups }
  user: { about: user in upsd.users, optional: true }
  password: { about: its password, optional: true, secret: true }
host: "{host}"
port: "{port}"
ups: "{ups}"
user: "{user}"
password: "{password}"
values:
  - quantity: compute-power
    unit: W
    optional: true
    from:
      first:
        - { variable: ups.realpower, optional: true }
        - { product: [{ variable: ups.load }, { variable: ups.realpower.nominal }], scale: 0.01 }
  - { quantity: backup-charge, unit: "%", optional: true, from: { variable: battery.charge, optional: true } }
  - { quantity: mains, unit: on/off, from: { variable: ups.status, is: OL, isNot: OB } }
