# Three GPU servers in two regions and 40 solar homes, for `heliotrope plan 1B --islands examples/islands.yaml`
islands:
  - { name: Norway, count: 2, device: h100, devices: 8, uplinkMbitPerS: 2000, gCO2ePerKWh: 30, roundTripMs: 40 }
  - { name: Texas, count: 1, device: h100, devices: 8, uplinkMbitPerS: 5000, gCO2ePerKWh: 370, roundTripMs: 120 }
  - name: solar homes
    count: 40
    device: rtx-4090
    devices: 1
    rentPerHour: 0 # the owners already have the hardware
    uplinkMbitPerS: 40
    downlinkMbitPerS: 250
    roundTripMs: 30
    gCO2ePerKWh: 41 # life-cycle emissions of solar panels
    hoursPerDay: 7
