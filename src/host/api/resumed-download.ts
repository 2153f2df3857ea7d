import { createHash } from 'node:crypto';

/**
 * Skips the start of a download that the client already has. Conversions have no known length or stable validator,
 * so the client proves its prefix by a hash instead of using HTTP ranges.
 *
 * @returns the rest of `stream`; undefined, after cancelling the stream, if it starts with other bytes
 */
export async function afterPrefix(
  stream: ReadableStream<Uint8Array>,
  offset: number,
  sha256: string,
  signal: AbortSignal,
): Promise<ReadableStream<Uint8Array> | undefined> {
  const reader = stream.getReader();
  const hash = createHash('sha256');
  let missing = offset;
  let rest: Uint8Array = new Uint8Array();
  while (missing > 0 && !signal.aborted) {
    const { value } = await reader.read();
    if (value === undefined) break;
    hash.update(value.subarray(0, missing));
    rest = value.subarray(missing);
    missing -= value.length;
  }
  if (missing > 0 || hash.digest('hex') !== sha256) return void (await reader.cancel());
  return new ReadableStream<Uint8Array>({
    start: (controller) => void (rest.length > 0 && controller.enqueue(rest)),
    async pull(controller) {
      const { value } = await reader.read();
      if (value === undefined) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => reader.cancel(),
  });
}
