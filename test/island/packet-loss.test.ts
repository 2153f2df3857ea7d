import { expect, it } from 'vitest';
import { lossIn } from '../../src/island/node/transport/web-socket-wire.ts';

// Output of `ss -ti` (iproute2).
it.each([
  ['bytes_retrans:562 segs_out:3604 data_segs_out:2000 data_segs_in:2930 retrans:3/20 dsack_dups:1', 0.01],
  ['segs_out:3604 data_segs_out:2000 data_segs_in:2930', 0],
  ['segs_out:3604 data_segs_out:20 retrans:0/1', undefined],
  ['', undefined],
])('parses the retransmission rate: %s', (said, share) => expect(lossIn(said)).toBe(share));
