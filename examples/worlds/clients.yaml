# yaml-language-server: $schema=../../schema/world.schema.json
# A hundred clients train a digit classifier, ten per round. Each client has only two or three of the ten digits:
#   heliotrope simulate examples/worlds/clients.yaml
train: # as in a run file
  model: { architecture: mlp, hidden: [64] }
  data: { images: ../../data/digits/images.idx.gz, labels: ../../data/digits/labels.idx.gz }
  batchSize: 8
  inner: { optimizer: sgd, learningRate: 0.1, sgdMomentum: 0, warmupSteps: 0 }
  outer: { strategy: fedavg, innerSteps: 10, sampling: { sites: 10 } }
  stop: { steps: 400 }
  evaluation: { everyMerges: 5 }
partition: { shards: 2 }
clients: 100
