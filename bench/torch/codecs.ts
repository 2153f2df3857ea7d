import type { CodecName } from '../../src/protocol/codec-names.ts';
import type { Figure } from '../common/figures.ts';
import { measuredNumbers, sendAndRead } from '../merge/codecs.ts';
import { program, pythonIsland } from './hosted.ts';

const CODECS: readonly CodecName[] = ['f32', 'bf16', 'int8', 'int4', 'e3m0', 'int2', 'sign', 'top-1/64+int4'];

/** Codec throughput in Python (python/bench/codecs.py) and in Node, on the same values. */
export async function codecs(python: string, short: boolean): Promise<readonly Figure[]> {
  const names = short ? CODECS.filter((name) => name === 'int4') : CODECS;
  console.error(`codecs: ${names.join(', ')} …`);
  const inPython = JSON.parse(await pythonIsland(python, [program('codecs'), '--json', ...names]).said) as Readonly<
    Record<string, { readonly send: number; readonly read: number; readonly bits: number }>
  >;
  const numbers = measuredNumbers();
  return names.flatMap((name) => {
    const inNode = sendAndRead(name, numbers, 5);
    return (['send', 'read'] as const).map((way) => ({
      id: `torch.codecs.${name}.${way}`,
      value: inPython[name]![way],
      unit: 'GB/s',
      target: null,
      met: null,
      note: `Node ${inNode[way].toFixed(2)} GB/s; ${inNode.bits.toFixed(2)} bits per value`,
    }));
  });
}
