// An averaging rule: the weighted mean, but zero for each parameter on whose direction the islands disagree.

/** @type {import('heliotrope').AveragingRule} */
function signAgreement(into, { deltas, shares }) {
  for (let i = 0; i < into.length; i++) {
    if (deltas.some((delta) => delta[i] > 0) && deltas.some((delta) => delta[i] < 0)) continue;
    into[i] = deltas.reduce((sum, delta, island) => sum + shares[island] * delta[i], 0);
  }
}

export default { averaging: { 'sign-agreement': signAgreement } };
