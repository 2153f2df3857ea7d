# yaml-language-server: $schema=../../schema/world.schema.json
# A hundred thousand homes on six continents train a model of 3 B parameters for two weeks, 100 of them at a time:
#   heliotrope simulate examples/worlds/planet.yaml
from: 2026-01-01T00:00Z
run:
  parameters: 3000000000
  steps: 100000
  days: 14 # 365 days take a few minutes to simulate
  tokensPerStep: 4000000
  outer: { strategy: fedavg, innerSteps: 8, upCodec: int4, sampling: { sites: 100, oversampling: 0.3, deadlineS: 14400 } }
  leaseS: 1800
host: { uplinkMbitPerS: 40000, downlinkMbitPerS: 40000 }
islands:
  - &home
    name: germany
    count: 16000
    weatherPatterns: 4
    tokensPerS: 3700 # one GPU
    uplinkMbitPerS: 40
    downlinkMbitPerS: 250
    roundTripMs: 30
    home: &solar
      location: { latitudeDeg: 48.1, longitudeDeg: 11.6, timeZone: Europe/Berlin }
      solar: { arrays: [{ peakW: 8000, tiltDeg: 35, azimuthDeg: 180 }] }
      battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }
      household: { averageW: 400 }
      grid: { zone: DE-LU, intensity: { kind: synthetic, zone: DE-LU } }
      machine: { idleW: 60, trainW: 450 }
      policy: { mode: sun }
      cloudiness: 0.55
  - <<: *home
    name: spain
    count: 14000
    home:
      <<: *solar
      location: { latitudeDeg: 37.4, longitudeDeg: -6, timeZone: Europe/Madrid }
      grid: { zone: ES, intensity: { kind: constant, gPerKWh: 150 } }
      cloudiness: 0.2
  - <<: *home
    name: norway # no panels: the grid is clean
    count: 4000
    home:
      location: { latitudeDeg: 59.9, longitudeDeg: 10.7, timeZone: Europe/Oslo }
      household: { averageW: 900 }
      grid: { zone: 'NO', intensity: { kind: constant, gPerKWh: 30 } }
      machine: { idleW: 60, trainW: 450 }
      policy: { mode: always, maxIntensityGPerKWh: 100 }
  - <<: *home
    name: california
    count: 16000
    roundTripMs: 160
    home:
      <<: *solar
      location: { latitudeDeg: 36.7, longitudeDeg: -119.8, timeZone: America/Los_Angeles }
      battery: { capacityWh: 13500, chargeW: 5000, dischargeW: 5000 }
      household: { averageW: 700 }
      grid: { zone: CISO, intensity: { kind: constant, gPerKWh: 240 } }
      cloudiness: 0.2
  - <<: *home
    name: minas-gerais
    count: 10000
    roundTripMs: 210
    home:
      <<: *solar
      location: { latitudeDeg: -19.9, longitudeDeg: -43.9, timeZone: America/Sao_Paulo }
      solar: { arrays: [{ peakW: 5000, tiltDeg: 20, azimuthDeg: 0 }] }
      battery: { capacityWh: 5000, chargeW: 2500, dischargeW: 2500 }
      household: { averageW: 300 }
      grid: { zone: BR-CS, intensity: { kind: constant, gPerKWh: 100 } }
  - <<: *home
    name: kenya # no battery
    count: 6000
    roundTripMs: 180
    home:
      location: { latitudeDeg: -1.3, longitudeDeg: 36.8, timeZone: Africa/Nairobi }
      solar: { arrays: [{ peakW: 4000, tiltDeg: 10, azimuthDeg: 0 }] }
      household: { averageW: 200 }
      grid: { zone: KE, intensity: { kind: constant, gPerKWh: 100 } }
      machine: { idleW: 60, trainW: 450 }
      policy: { mode: sun }
  - <<: *home
    name: rajasthan
    count: 14000
    roundTripMs: 150
    home:
      <<: *solar
      location: { latitudeDeg: 26.9, longitudeDeg: 75.8, timeZone: Asia/Kolkata }
      solar: { arrays: [{ peakW: 5000, tiltDeg: 25, azimuthDeg: 180 }] }
      battery: { capacityWh: 5000, chargeW: 2500, dischargeW: 2500 }
      grid: { zone: IN-NO, intensity: { kind: constant, gPerKWh: 680 } }
      cloudiness: 0.2
  - <<: *home
    name: japan
    count: 8000
    roundTripMs: 230
    home:
      <<: *solar
      location: { latitudeDeg: 35.2, longitudeDeg: 136.9, timeZone: Asia/Tokyo }
      solar: { arrays: [{ peakW: 5000, tiltDeg: 30, azimuthDeg: 180 }] }
      grid: { zone: JP-CB, intensity: { kind: constant, gPerKWh: 480 } }
  - <<: *home
    name: australia
    count: 12000
    roundTripMs: 300
    home:
      <<: *solar
      location: { latitudeDeg: -34.9, longitudeDeg: 138.6, timeZone: Australia/Adelaide }
      solar: { arrays: [{ peakW: 8000, tiltDeg: 35, azimuthDeg: 0 }] }
      grid: { zone: AU-SA, intensity: { kind: constant, gPerKWh: 250 } }
      cloudiness: 0.25
