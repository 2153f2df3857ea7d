import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { StopSequences } from '../../../src/host/openai/stop-sequences.ts';

const text = (minLength: number) => fc.string({ unit: fc.constantFrom('a', 'b'), minLength, maxLength: 4 });

it('sends the text before a stop sequence, wherever the pieces end', async () => {
  await fc.assert(
    fc.property(fc.array(text(0)), text(1), (pieces, stop) => {
      const cut = new StopSequences([stop]);
      const sent = pieces.map((piece) => cut.push(piece)).join('') + cut.rest;
      expect([sent, cut.isStopped]).toEqual([pieces.join('').split(stop)[0], pieces.join('').includes(stop)]);
    }),
  );
});
