import type { Packed } from './frame.ts';

/** What times the transfers of a link (`link-meter.ts`). */
interface Meter {
  begins(bytes: number): void;
  left(): void;
}

interface Sender {
  readonly waitingBytes: number;
  transfer(packed: Packed, from: number): Promise<void>;
}

/** Sends a transfer over a channel, and lets its link be measured by it. Resolves and rejects as `Channel.transfer` does. */
export async function transferMetered(
  channel: Sender,
  meter: Meter | undefined,
  packed: Packed,
  from = 0,
): Promise<void> {
  meter?.begins(packed.payload.length - from);
  await channel.transfer(packed, from);
  if (channel.waitingBytes === 0) meter?.left();
}
