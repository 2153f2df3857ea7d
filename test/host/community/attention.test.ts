import { expect, it } from 'vitest';
import type { QueueEntry } from '../../../src/api/schemas/administration.ts';
import type { MachineView } from '../../../src/api/schemas/machines.ts';
import { attentionOf, type ServerFacts } from '../../../src/host/community/attention.ts';
import { statusOf } from '../../../src/host/community/job-record.ts';

const job = (name: string, reason: string, atS: number | null = null): QueueEntry =>
  ({ name, tenantName: 'Zoë', state: 'queued', status: statusOf('queued', reason, 'Why.', atS) }) as QueueEntry;
const machine = (name: string, state: MachineView['health']['state']): MachineView =>
  ({
    id: 'a1',
    name,
    state: 'approved',
    isAdmitted: true,
    health: { state, reason: 'Its disk is full.', untilS: null },
  }) as MachineView;

const AT_NIGHT: ServerFacts = {
  disk: { state: 'ok', totalBytes: 1e12, freeBytes: 5e11 },
  fleet: { providers: 'approved', isChosen: true, machines: [machine('roof-pc', 'healthy')] },
  queue: [job('a', 'hours', 1e9), job('b', 'busy'), job('c', 'nobody-fits', 1e9)],
  decisions: { payouts: [], disputes: [] },
  people: 30,
  hasPassword: true,
};

it('asks for no attention while jobs wait for their hours, their turn or the morning', () => {
  expect(attentionOf(AT_NIGHT).items).toEqual([]);
});

it('lists the most urgent first, and jobs with the same reason once', () => {
  const { items } = attentionOf({
    ...AT_NIGHT,
    disk: { state: 'low', totalBytes: 1e12, freeBytes: 1e10 },
    fleet: { providers: 'open', isChosen: false, machines: [machine('roof-pc', 'benched')] },
    queue: [job('Huge', 'nobody-fits'), job('Huge too', 'nobody-fits'), job('Broken', 'crashing', 1e9)],
  });
  expect(items.map(({ title }) => title)).toEqual([
    'Enrollment is open',
    'The disk is nearly full',
    'roof-pc is benched',
    '“Huge” by Zoë and 1 other job are stuck',
    '“Broken” by Zoë is stuck',
  ]);
});
