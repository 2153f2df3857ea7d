import type { Packed } from './frame.ts';

/** Times transfers to estimate a link's bandwidth. */
interface Meter {
  begins(bytes: number): void;
  left(): void;
}

interface Sender {
  readonly waitingBytes: number;
  transfer(packed: Packed, from: number): Promise<void>;
}

/** Like `Channel.transfer`, and also reports the transfer to a bandwidth meter. */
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
