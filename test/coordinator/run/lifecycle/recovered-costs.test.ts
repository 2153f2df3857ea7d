import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { recoverCosts } from '../../../../src/coordinator/run/lifecycle/recovered-costs.ts';
import { NO_PROGRESS } from '../../../../src/exchange/protocol/messages.ts';

function folderWith(...records: readonly object[]): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-costs-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(path.join(folder, 'metrics.jsonl'), records.map((record) => `${JSON.stringify(record)}\n`).join(''));
  return folder;
}

const progress = (island: string, atS: number, sentBytes: unknown, receivedBytes: number) => ({
  kind: 'progress',
  progress: NO_PROGRESS,
  ...{ island, atS, sentBytes, receivedBytes },
});

describe('the costs of a run without costs.json', () => {
  it('are summed over processes that each counted from zero', async () => {
    const folder = folderWith(
      progress('attic', 10, 100, 1_000),
      progress('barn', 50, 7, 70),
      progress('attic', 60, 300, 3_000),
      progress('attic', 2, 10, 20),
      progress('attic', 30, 50, 500),
    );
    const costs = await recoverCosts(folder);
    expect(costs?.wallS).toBe(60 + 30);
    expect(Object.fromEntries(costs!.traffic)).toEqual({
      attic: { sentBytes: 3_000 + 500, receivedBytes: 300 + 50 },
      barn: { sentBytes: 70, receivedBytes: 7 },
    });
  });

  it('are unknown when no record has valid byte counts', async () => {
    expect(await recoverCosts(folderWith())).toBeUndefined();
    expect(
      await recoverCosts(folderWith(progress('attic', 1, 'many', 1), progress('attic', 1, -1, 1))),
    ).toBeUndefined();
  });
});
