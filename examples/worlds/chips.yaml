# yaml-language-server: $schema=../../schema/world.schema.json
# Decoupled DiLoCo (arXiv 2604.21428): 1.2 million chips in eight islands. A chip fails every 26 seconds, which restarts its island:
#   heliotrope simulate examples/worlds/chips.yaml
run:
  parameters: 12000000000
  steps: 7200
  tokensPerStep: 4000000
  outer: { strategy: decoupled, fragments: 24, innerSteps: 24, overlapSteps: 2, quorum: 1, graceS: 0.5, upCodec: bf16, downCodec: bf16 }
  leaseS: 60
host: { uplinkMbitPerS: 10000000, downlinkMbitPerS: 10000000 }
islands:
  - name: learner
    count: 8
    tokensPerS: 4000000
    uplinkMbitPerS: 1000000
    roundTripMs: 30
    failsEveryH: 0.0584 # 150,000 chips that each fail once a year
    backAfterMin: 0.32
