# Variable names: networkupstools.org, "NUT command and variable naming scheme".
# Many UPS models report their load only in percent.
name: UPS (Network UPS Tools)
about: power, state of charge and grid status of a UPS, through a NUT server
source: nut
settings:
  host: { about: address of the NUT server, default: 127.0.0.1 }
  port: { about: TCP port, default: 3493 }
  ups: { about: name of the UPS in ups.conf, default: ups }
  user: { about: user in upsd.users, optional: true }
  password: { about: password of that user, optional: true, secret: true }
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
