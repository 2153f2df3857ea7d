# yaml-language-server: $schema=../schema/homes.schema.json
# Five simulated solar homes around the world at the June solstice. Each trains when it has solar or battery power:
#   heliotrope train examples/quickstart-sun.yaml --homes examples/homes.yaml --speed 1440x
from: 2026-06-20T20:00Z
homes:
  - name: adelaide
    location: { latitudeDeg: -34.93, longitudeDeg: 138.6, timeZone: Australia/Adelaide }
    solar: { arrays: [{ peakW: 9000, tiltDeg: 35, azimuthDeg: 0 }] }
    battery: { capacityWh: 13500, chargeW: 5000, dischargeW: 5000 }
    household: { averageW: 500 }
    grid: { zone: AU-SA, intensity: { kind: constant, gPerKWh: 250 } }
    machine: { idleW: 60, trainW: 350 }
    policy: { mode: sun-and-battery }
    cloudiness: 0.35
    seed: 11
  - name: nairobi
    location: { latitudeDeg: -1.29, longitudeDeg: 36.82, altitudeM: 1795, timeZone: Africa/Nairobi }
    solar: { arrays: [{ peakW: 4000, tiltDeg: 10, azimuthDeg: 0 }] }
    household: { averageW: 250 }
    grid: { zone: KE, intensity: { kind: constant, gPerKWh: 100 } }
    machine: { idleW: 60, trainW: 350 }
    policy: { mode: sun }
    cloudiness: 0.35
    seed: 12
  - name: freiburg
    location: { latitudeDeg: 48, longitudeDeg: 7.85, altitudeM: 278, timeZone: Europe/Berlin }
    solar:
      arrays:
        - { peakW: 4000, tiltDeg: 35, azimuthDeg: 110 }
        - { peakW: 4000, tiltDeg: 35, azimuthDeg: 250 }
    battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }
    household: { averageW: 400 }
    grid: { zone: DE-LU, intensity: { kind: synthetic, zone: DE-LU } }
    machine: { idleW: 60, trainW: 350 }
    policy: { mode: sun-and-battery, quietHours: [{ from: '22:00', to: '06:00' }] }
    cloudiness: 0.45
    seed: 13
  - name: sao-paulo
    location: { latitudeDeg: -23.55, longitudeDeg: -46.63, altitudeM: 760, timeZone: America/Sao_Paulo }
    solar: { arrays: [{ peakW: 5000, tiltDeg: 25, azimuthDeg: 0 }] }
    household: { averageW: 300 }
    grid: { zone: BR-SP, intensity: { kind: synthetic, zone: BR-SP } }
    machine: { idleW: 60, trainW: 350 }
    policy: { mode: sun }
    cloudiness: 0.4
    seed: 14
  - name: phoenix
    location: { latitudeDeg: 33.45, longitudeDeg: -112.07, altitudeM: 331, timeZone: America/Phoenix }
    solar: { arrays: [{ peakW: 7000, tiltDeg: 25, azimuthDeg: 180 }] }
    household: { averageW: 900 }
    grid: { zone: US-SW, intensity: { kind: constant, gPerKWh: 400 } }
    machine: { idleW: 60, trainW: 350 }
    policy: { mode: sun, batteryFirst: false }
    cloudiness: 0.15
    seed: 15
