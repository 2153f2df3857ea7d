import { expect, it } from 'vitest';
import { workByMachine } from '../../../src/coordinator/report/machine-work.ts';
import { type JobRecord, NO_PROGRESS, viewOf } from '../../../src/host/community/job-record.ts';
import { withNamesOf } from '../../../src/host/community/machine-names.ts';
import { leasedIslandName } from '../../../src/market/agents/island-names.ts';
import type { LeaseView } from '../../../src/market/server/schema.ts';

it("lists a job's work under the operator's names, also if the owners call their machines the same", () => {
  const leases = ['Room 1', 'Room 2', 'Room 1', undefined].map(
    (machineName, i) => ({ id: `${i}`.repeat(32), machineName }) as LeaseView,
  );
  const islands = leases.map(({ id }, i) => ({ island: leasedIslandName('my-pc', id, 1), steps: 10 - i, tokens: 1 }));
  const job = {
    ...{ stage: 'validating', outcome: null, machineNames: withNamesOf(leases, {}) },
    progress: { ...NO_PROGRESS, work: { islands, epochs: null } },
  } as unknown as JobRecord;
  const { work } = viewOf(job, 'alice', () => expect.unreachable());
  expect(workByMachine(work!).map(({ machine, steps }) => [machine, steps])).toEqual([
    ['Room 1', 18],
    ['Room 2', 9],
    ['my-pc', 7],
  ]);
});
