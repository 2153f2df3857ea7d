# yaml-language-server: $schema=../../schema/world.schema.json
# Three offices of twenty machines each. Each office has a relay, so a merge crosses its slow link only once:
#   heliotrope simulate examples/worlds/offices.yaml
run: { parameters: 135000000, steps: 400, tokensPerStep: 8192, outer: { innerSteps: 40, graceS: 300 } }
host: { uplinkMbitPerS: 1000, downlinkMbitPerS: 1000 }
islands:
  - { name: lisbon, count: 20, tokensPerS: 4000, roundTripMs: 1, relay: { uplinkMbitPerS: 40, downlinkMbitPerS: 200 },
      location: { latitudeDeg: 39, longitudeDeg: -9 } }
  - { name: nairobi, count: 20, tokensPerS: 4000, roundTripMs: 1, relay: { uplinkMbitPerS: 20, roundTripMs: 180 },
      location: { latitudeDeg: -1, longitudeDeg: 37 } }
  - { name: lima, count: 20, tokensPerS: 4000, roundTripMs: 1, relay: { uplinkMbitPerS: 20, roundTripMs: 220 },
      location: { latitudeDeg: -12, longitudeDeg: -77 } }
