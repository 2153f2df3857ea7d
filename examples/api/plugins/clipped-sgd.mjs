// An outer optimizer: SGD without momentum, with each element of the pseudo-gradient clipped.
const LIMIT = 0.1;

/** @type {import('heliotrope').OuterOptimizer} */
const clippedSgd = {
  step({ parameters }, delta, { rate }, into) {
    for (let i = 0; i < delta.length; i++)
      into.parameters[i] = parameters[i] - rate * Math.max(-LIMIT, Math.min(LIMIT, delta[i]));
    into.velocity.fill(0);
  },
};

export default { optimizers: { 'clipped-sgd': clippedSgd } };
