# A short run with short decoupled rounds, in which a Byzantine island weighs most:
#   npm run chaos -- --settings bench/chaos/short-rounds.yaml --only hostile
batchSize: 8
stop: { steps: 180 }
inner: { learningRate: 0.04 }
outer:
  strategy: decoupled
  innerSteps: 10
  fragments: 2
  # An island waits after its overlap steps, so a coordinator outage adds no tokens.
  overlapSteps: 4
  graceS: 5
  learningRate: 0.9
  momentum: 0.3
  upCodec: int4
  downCodec: int4
evaluation: { tokens: 65536, everyMerges: 1000000 }
checkpoints: { everyMerges: 20 }
