# yaml-language-server: $schema=../../schema/world.schema.json
# INTELLECT-1 (arXiv 2412.01152): fourteen nodes of eight H100 on three continents train 10 B parameters. This simulation adds machine failures:
#   heliotrope simulate examples/worlds/intellect-1.yaml
run:
  parameters: 10200000000
  steps: 1000
  tokensPerStep: 1048576
  outer: { strategy: diloco, innerSteps: 100, upCodec: int8, downCodec: int8 }
  leaseS: 600
host: { uplinkMbitPerS: 100000, downlinkMbitPerS: 100000 }
islands:
  - &node
    name: usa
    count: 8
    location: { latitudeDeg: 39, longitudeDeg: -98 }
    tokensPerS: 43860
    uplinkMbitPerS: 500
    roundTripMs: 60
    failsEveryH: 72
    backAfterMin: 20
    powerW: 7000
    gCO2ePerKWh: 370
  - { <<: *node, name: europe, count: 4, roundTripMs: 120, gCO2ePerKWh: 250,
      location: { latitudeDeg: 60, longitudeDeg: 25 } }
  - { <<: *node, name: asia, count: 2, roundTripMs: 220, gCO2ePerKWh: 480,
      location: { latitudeDeg: 19, longitudeDeg: 73 } }
