import { expect, it } from 'vitest';
import { contributorsOf } from '../../../src/host/public/public-view.ts';

const profiles = new Map([
  ['attic-pc', { name: 'Zoë  Müller', region: 'Bavaria' }],
  ['cellar', { name: 'Ada' }],
]);
const islands = [
  { island: 'attic-pc', tokens: 9 },
  { island: 'cellar', tokens: 5 },
];

it.each(['attic-pc', 'Attic-PC ', 'zoë müller', 'Zoë Müller'.normalize('NFD')])(
  'anonymous: [%j] hides a name',
  (entry) => {
    const work = { islands } as unknown as Parameters<typeof contributorsOf>[0];
    expect(contributorsOf(work, profiles, [entry])).toEqual([
      { name: null, region: null, tokens: 9 },
      { name: 'Ada', region: null, tokens: 5 },
    ]);
  },
);
