# Follows the common reader scripts: group SML with Power_curr (W), Total_in and Total_out (kWh).
name: Tasmota smart-meter reader
about: an infrared reader with Tasmota on a smart meter (SML)
notes: The reader's script must name the group SML, and the values Power_curr, Total_in and Total_out.
source: http
settings:
  host: { about: host name or IP address }
  user: { about: user name of the web interface, default: admin }
  password: { about: "device password, if one is set", default: "", secret: true }
url: "http://{host}"
values:
  - quantity: grid-power
    unit: W
    from:
      first:
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.Power_curr }
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.power_curr }
  - quantity: import-energy
    unit: kWh
    optional: true
    from:
      first:
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.Total_in, optional: true }
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.total_in }
  - quantity: export-energy
    unit: kWh
    optional: true
    from:
      first:
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.Total_out, optional: true }
        - { get: "/cm?user={user}&password={password}&cmnd=Status%208", path: StatusSNS.SML.total_out }
