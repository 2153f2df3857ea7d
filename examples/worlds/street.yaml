# yaml-language-server: $schema=../../schema/world.schema.json
# Eight solar homes of a street in Freiburg train a model of 135 M parameters on a morning in June:
#   heliotrope simulate examples/worlds/street.yaml
from: 2026-06-15T00:00Z
run: { parameters: 135000000, steps: 4000, tokensPerStep: 8192, outer: { upCodec: int4, downCodec: int4 } }
host: { uplinkMbitPerS: 1000, downlinkMbitPerS: 1000 }
islands:
  - name: home
    count: 8
    tokensPerS: 12000 # one GPU
    uplinkMbitPerS: 20
    downlinkMbitPerS: 100
    roundTripMs: 30
    home:
      location: { latitudeDeg: 48, longitudeDeg: 7.85, altitudeM: 278, timeZone: Europe/Berlin }
      solar: { arrays: [{ peakW: 8000, tiltDeg: 35, azimuthDeg: 180 }] }
      battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }
      household: { averageW: 400 }
      grid: { zone: DE-LU, intensity: { kind: synthetic, zone: DE-LU } }
      machine: { idleW: 60, trainW: 450 }
      policy: { mode: sun-and-battery }
      cloudiness: 0.4
