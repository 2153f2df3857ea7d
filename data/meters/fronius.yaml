# Source: Fronius Solar API V1 (42,0410,2012). Import and discharge are positive; P_Load is negative while the home
# consumes. P_PV is null while no inverter runs, P_Grid and P_Load without a Smart Meter, and P_Akku while no battery
# is active.
name: Fronius
about: Fronius inverters through the Solar API, with smart meter and battery
notes: Enable the Solar API in the inverter's settings, under Communication (GEN24).
source: http
settings:
  host: { about: host name or IP address }
url: "http://{host}"
timeoutS: 10
values:
  - { quantity: pv-power, unit: W, none: 0, from: { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: Body.Data.Site.P_PV } }
  - quantity: grid-power
    unit: W
    optional: true
    from: { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: Body.Data.Site.P_Grid }
  - quantity: battery-power
    unit: W
    optional: true
    from:
      first:
        - { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: Body.Data.Site.P_Akku }
        # A battery in standby reports a state of charge but no power, which counts as 0 W.
        - { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: "Body.Data.Inverters[*].SOC", aggregate: mean, scale: 0 }
  # The battery can be on any inverter of the system.
  - quantity: battery-charge
    unit: "%"
    optional: true
    from: { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: "Body.Data.Inverters[*].SOC", aggregate: mean, optional: true }
  - quantity: load-power
    unit: W
    scale: -1
    optional: true
    from: { get: /solar_api/v1/GetPowerFlowRealtimeData.fcgi, path: Body.Data.Site.P_Load }
