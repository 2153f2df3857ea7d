# The first island uploads the model.
name: large
model: { architecture: external }
islands: 2
stop: { steps: 10000 }
