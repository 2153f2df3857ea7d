# yaml-language-server: $schema=../../schema/world.schema.json
# Four data centers on three continents train a model of 10 B parameters. Each is on a different grid:
#   heliotrope simulate examples/worlds/data-centers.yaml
run: { parameters: 10000000000, steps: 1000, tokensPerStep: 4000000, outer: { strategy: decoupled, innerSteps: 100 } }
host: { uplinkMbitPerS: 40000, downlinkMbitPerS: 40000 }
islands:
  - { name: norway, tokensPerS: 800000, uplinkMbitPerS: 10000, roundTripMs: 30, powerW: 900000, gCO2ePerKWh: 30,
      location: { latitudeDeg: 60, longitudeDeg: 11 } }
  - { name: quebec, tokensPerS: 800000, uplinkMbitPerS: 10000, roundTripMs: 90, powerW: 900000, gCO2ePerKWh: 35,
      location: { latitudeDeg: 46, longitudeDeg: -74 } }
  - { name: texas, tokensPerS: 1600000, uplinkMbitPerS: 10000, roundTripMs: 120, powerW: 1800000, gCO2ePerKWh: 370,
      location: { latitudeDeg: 32, longitudeDeg: -97 } }
  - { name: japan, tokensPerS: 400000, uplinkMbitPerS: 5000, roundTripMs: 240, powerW: 450000, gCO2ePerKWh: 480,
      location: { latitudeDeg: 36, longitudeDeg: 140 } }
