/**
 * Parses a single byte range (RFC 9110, 14.1.2) into [begin, end). Multiple or malformed ranges yield `all`, as the RFC
 * permits; an unsatisfiable range yields `none`.
 */
export function byteRange(header: string | undefined, length: number): 'all' | 'none' | readonly [number, number] {
  const match = /^bytes=(\d{0,15})-(\d{0,15})$/.exec(header ?? '');
  if (match === null || (match[1] === '' && match[2] === '')) return 'all';
  const [first, last] = [match[1]!, match[2]!];
  if (first === '') {
    const count = Math.min(length, Number(last));
    return count === 0 ? 'none' : [length - count, length];
  }
  const begin = Number(first);
  const end = last === '' ? length : Math.min(length, Number(last) + 1);
  if (last !== '' && Number(last) < begin) return 'all';
  return begin < length ? [begin, end] : 'none';
}
