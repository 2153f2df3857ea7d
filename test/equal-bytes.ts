/**
 * Vitest compares typed arrays key by key, which takes seconds for a million elements. Arrays of one class with the same
 * bytes are equal at once. Vitest still judges all other pairs, such as NaNs with different bits.
 */
import { expect } from 'vitest';

const bytesOf = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);

function haveEqualBytes(a: unknown, b: unknown): true | undefined {
  if (!ArrayBuffer.isView(a) || !ArrayBuffer.isView(b) || a.constructor !== b.constructor) return undefined;
  return (a.byteLength > 0 && b.byteLength > 0 && bytesOf(a).equals(bytesOf(b))) || undefined;
}

expect.addEqualityTesters([haveEqualBytes]);
