# HomeWizard's local interface, version 1: active_power_w is negative when the home exports.
# A smart meter has one to four tariffs, and fields that it does not report are left out.
name: HomeWizard P1
about: reader of a Dutch or Belgian smart meter's P1 port
notes: Enable the local API in the app, under Settings → Meters.
source: http
settings:
  host: { about: host name or IP address }
url: "http://{host}"
values:
  - { quantity: grid-power, unit: W, from: { get: /api/v1/data, path: active_power_w } }
  - quantity: import-energy
    unit: kWh
    optional: true
    from:
      first:
        - { get: /api/v1/data, path: total_power_import_kwh }
        - sum:
            - { get: /api/v1/data, path: total_power_import_t1_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_import_t2_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_import_t3_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_import_t4_kwh, optional: true }
  - quantity: export-energy
    unit: kWh
    optional: true
    from:
      first:
        - { get: /api/v1/data, path: total_power_export_kwh }
        - sum:
            - { get: /api/v1/data, path: total_power_export_t1_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_export_t2_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_export_t3_kwh, optional: true }
            - { get: /api/v1/data, path: total_power_export_t4_kwh, optional: true }
