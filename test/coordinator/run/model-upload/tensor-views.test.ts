import { expect, it } from 'vitest';
import { joinViews, viewOf } from '../../../../src/coordinator/run/prepare/external/tensor-views.ts';
import { inMemory, lazySources, type TensorSource } from '../../../../src/ml/tensor/tensor-source.ts';

/** `fused = torch.arange(12.).reshape(2, 2, 3)`, saved as `fused[e].T` for each expert. */
const FUSED = Float32Array.from({ length: 12 }, (_, i) => i);
const EXPERTS = [
  { shape: [3, 2], view: { offset: 0, strides: [1, 3] }, expected: [0, 3, 1, 4, 2, 5] },
  { shape: [3, 2], view: { offset: 6, strides: [1, 3] }, expected: [6, 9, 7, 10, 8, 11] },
];

const watched = (source: TensorSource, onRead: (begin: number, end: number) => void): TensorSource => ({
  shape: source.shape,
  read(begin, end) {
    onRead(begin, end);
    return source.read(begin, end);
  },
});

it('saves an expert from its own range of the fused tensor', () => {
  const reads: number[][] = [];
  const fused = watched(inMemory([2, 2, 3], FUSED), (begin, end) => reads.push([begin, end]));
  for (const expert of EXPERTS) expect([...viewOf(fused, expert, lazySources()).read(0, 6)]).toEqual(expert.expected);
  expect(reads).toEqual([
    [0, 6],
    [6, 12],
  ]);
});

it('assembles a range of a fused tensor from only the experts in it', () => {
  const reads: number[] = [];
  const parts = EXPERTS.map((expert, i) => ({
    ...expert,
    values: watched(inMemory(expert.shape, Float32Array.from(expert.expected)), () => reads.push(i)),
  }));
  const fused = joinViews([2, 2, 3], parts, lazySources());
  expect([[...fused.read(7, 10)], reads]).toEqual([[7, 8, 9], [1]]);
  expect(fused.read(0, 12)).toEqual(FUSED);
});
