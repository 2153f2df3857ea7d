import { expect, it } from 'vitest';
import { overfittingNotice } from '../../../../src/coordinator/report/model-quality.ts';
import { beatsLastModel } from '../../../../src/coordinator/run/checkpoints/best-model.ts';

// Measured with SmolLM2-135M-Instruct on six answers of four tokens. On 192 other records, `transformers` gave the
// earlier model 0.82, and `heliotrope eval` the last one 0.54.
const [EARLIER, LAST] = [0.6613, 0.8074];

it('keeps the last model if a few validation tokens favor an earlier one', () => {
  expect(beatsLastModel(EARLIER, { lastLoss: LAST, partTokens: [16, 8] }, true)).toBe(false);
});

it.each([
  ['more validation tokens', EARLIER, { lastLoss: LAST, partTokens: [160, 80] }, true],
  // Measured in a LoRA fine-tune of SmolLM2-135M-Instruct, whose third epoch overfits.
  ['a small difference on long answers', 1.0081, { lastLoss: 1.0187, partTokens: [3_891] }, true],
  ['a larger difference', EARLIER, { lastLoss: 1.5, partTokens: [16, 8] }, true],
  ['a table, whose loss has no unit', EARLIER, { lastLoss: LAST, partTokens: [16, 8] }, false],
  ['no last loss', EARLIER, { lastLoss: null, partTokens: [16, 8] }, true],
])('keeps the earlier model with %s', (_, loss, state, isText) => {
  expect(beatsLastModel(loss, state, isText)).toBe(true);
});

it('does not call the last model the best if another had a lower loss', () => {
  const notice = overfittingNotice({
    validationLoss: { before: 6.8, after: LAST },
    best: { step: 22, lastLoss: LAST },
    lowestLoss: { step: 8, loss: EARLIER },
  });
  expect(notice).toMatch(/^the saved model is the last one; the lower loss at step 8, 0.6613, is within the noise/);
});
