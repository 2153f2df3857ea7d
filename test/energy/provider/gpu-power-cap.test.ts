import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { thisSystem } from '../../../src/energy/meters/machine/system.ts';
import { openSite } from '../../../src/energy/provider/control-loop.ts';
import { drawnWith, GpuPower, limitsFor, PowerCurve } from '../../../src/energy/provider/gpu/power-cap.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';

const ONE = [{ index: 0, leastW: 100, mostW: 350, usualW: 350 }];

describe('GPU power limits', () => {
  it('meet the machine’s power budget', () => {
    // 450 W of which the GPU takes 350.
    const limits = limitsFor(ONE, 450, 380);
    expect([limits, drawnWith(ONE, 450, limits)]).toEqual([[280], 380]);
    const two = [...ONE, { index: 1, leastW: 100, mostW: 300, usualW: 250 }];
    expect(limitsFor(two, 700, 550)).toEqual([263, 188]);
  });

  it('stay between the efficiency floor and the original limit', () => {
    expect(limitsFor(ONE, 450, 150)).toEqual([210]);
    expect(limitsFor([{ ...ONE[0]!, leastW: 250 }], 450, 150)).toEqual([250]);
    expect(limitsFor(ONE, 450, 900)).toEqual([350]);
  });

  it('use the measured floor with the most tokens per Wh', () => {
    const curve = new PowerCurve();
    const drawnW = (share: number) => 100 + 350 * share;
    expect(curve.floor(drawnW)).toBe(0.6);
    curve.add(1, 60_000, 60_000);
    curve.add(0.6, 24_000, 59_000);
    // Not measured for long enough.
    expect(curve.floor(drawnW)).toBe(1);
    curve.add(0.8, 57_000, 60_000);
    curve.add(0.6, 1_000, 1_000);
    expect(curve.floor(drawnW)).toBe(0.8);
  });
});

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'gpu-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** The messages are from NVIDIA/nvidia-docker#495, Dreaming-Codes/nvidia_oc#22 and NVIDIA/open-gpu-kernel-modules#387. */
const NO_PERMISSION = 'Failed to set power management limit for GPU 00000000:01:00.0: Insufficient Permissions\n';
const NOT_SUPPORTED =
  'Changing power management limit is not supported for GPU: 00000000:01:00.0.\nTreating as warning and moving on.\nAll done.\n';
const LOST = 'Unable to determine the device handle for GPU 0000:0B:00.0: Unknown Error';

interface Card {
  limitW: number;
  /** Without persistence mode, a limit lasts only while a program has the GPU open (Datura-ai/lium-io#1229). */
  persistence: 'Enabled' | 'Disabled';
  isOpen?: boolean;
  isLost?: boolean;
  refusal?: string | undefined;
}

/** A model of the driver, with the cards `GPU-0` and `GPU-1` of 350 W. The machine draws 450 W with one of them. */
function machine(changes: Partial<Card> = {}) {
  const folder = scratch();
  const cards = [0, 1].map((): Card => ({ limitW: 350, persistence: 'Enabled', ...changes })) as [Card, Card];
  const state = { nowMs: 0, said: [] as string[], addressed: new Set<string>(), calls: 0 };
  const run = async (_: string, [first, second]: readonly string[]): Promise<string> => {
    state.calls++;
    for (const card of cards) if (card.persistence === 'Disabled' && !card.isOpen) card.limitW = 350;
    if (first!.startsWith('--query-gpu=')) {
      const rows = cards.map(({ limitW, persistence, isLost }, index) => {
        const values: Readonly<Record<string, unknown>> = {
          ...{ uuid: `GPU-${index}`, index, persistence_mode: persistence, 'power.limit': limitW.toFixed(2) },
          ...{ 'power.min_limit': '100.00', 'power.max_limit': '350.00' },
        };
        const fields = first!.split('=')[1]!.split(',');
        return isLost ? LOST : fields.map((field) => values[field]).join(', ');
      });
      return `${rows.join('\n')}\n`;
    }
    state.addressed.add(first!);
    const card = cards[Number(first!.at(-1))]!;
    if (card.refusal !== undefined) return card.refusal;
    const beforeW = card.limitW;
    card.limitW = Number(second!.split('=')[1]);
    return `Power limit for GPU 00000000:01:00.0 was set to ${card.limitW}.00 W from ${beforeW}.00 W.\nAll done.\n`;
  };
  const system = { ...thisSystem, run, monotonicMs: () => state.nowMs };
  const file = path.join(folder, 'gpu-limits.json');
  return Object.assign(state, {
    cards,
    file,
    limits: (): readonly number[] => cards.map(({ limitW }) => limitW),
    /** Starts a process whose island trains on these GPUs. */
    async start(uuids: readonly string[] = ['GPU-1'], searches = false) {
      const say = (sentence: string): void => void state.said.push(sentence);
      const power = (await GpuPower.open({ folder, machineW: 450, say, system, searches }))!;
      await power.trainsOn(uuids);
      // The model answers without I/O, so all work in the background ends within one turn.
      const after = (ms: number, act: () => void): Promise<void> => {
        state.nowMs += ms;
        act();
        return turn();
      };
      const aim = (powerW: number, ms = 0): Promise<void> => after(ms, () => power.aim(powerW));
      return { power, aim, step: (ms = 1_000): Promise<void> => after(ms, () => power.trained(1_000, ms)) };
    },
  });
}

describe('the power cap', () => {
  it('limits only the GPU that trains, and restores it when training stops', async () => {
    const on = machine();
    const { power, aim } = await on.start();
    await aim(380);
    expect([on.limits(), power.drawsW]).toEqual([[350, 280], 380]);
    // A passing cloud must not change the limit every second.
    await aim(310, 5_000);
    expect(on.limits()).toEqual([350, 280]);
    await aim(310, 30_000);
    expect(on.limits()).toEqual([350, 210]);
    await power.release();
    expect([on.limits(), power.drawsW, existsSync(on.file), on.said]).toEqual([[350, 350], 450, false, []]);
    expect([...on.addressed]).toEqual(['--id=GPU-1']);
  });

  it('follows the island to another GPU', async () => {
    const on = machine();
    const { power, aim } = await on.start();
    await aim(380);
    await power.trainsOn(['GPU-0']);
    await aim(380);
    expect(on.limits()).toEqual([280, 350]);
  });

  it('changes nothing for an island without an NVIDIA GPU, and says so', async () => {
    const on = machine();
    const { power, aim, step } = await on.start([], true);
    await aim(380);
    await step();
    expect([on.limits(), power.drawsW]).toEqual([[350, 350], 450]);
    expect(on.said).toEqual([expect.stringMatching(/^No NVIDIA GPU.*gpuPowerSearch has no effect/)]);
  });

  it('works beside a failed card, and finds a card that is listed late', async () => {
    const on = machine({ isLost: true });
    const { aim, step } = await on.start();
    on.cards[1].isLost = false;
    await step();
    await aim(380);
    expect(on.limits()).toEqual([350, 280]);
  });

  it('never exceeds a limit that the owner has set during a pause', async () => {
    const on = machine();
    const { power, aim } = await on.start();
    on.cards[1].limitW = 250;
    await aim(380);
    expect(on.limits()).toEqual([350, 250]);
    await power.release();
    expect(on.limits()).toEqual([350, 250]);
  });

  it('sets no limit that it could not restore after a crash', async () => {
    const on = machine();
    const { aim } = await on.start();
    mkdirSync(path.join(on.file, 'occupied'), { recursive: true });
    await aim(380);
    expect([on.limits(), on.said]).toEqual([[350, 350], [expect.stringContaining('cannot be saved')]]);
  });

  it.each([
    [NO_PERMISSION, /needs root/],
    [NOT_SUPPORTED, /does not support/],
  ])('falls back to pauses, with one notice, after %j', async (refusal, notice) => {
    const on = machine({ refusal, persistence: 'Disabled' });
    const { power, aim, step } = await on.start();
    await aim(380);
    const { calls } = on;
    await aim(310, 60_000);
    await step();
    expect([on.calls, power.drawsW, existsSync(on.file)]).toEqual([calls, 450, false]);
    expect(on.said).toEqual([expect.stringMatching(notice)]);
  });
});

describe('without persistence mode', () => {
  it('the limit is set again at the first step, and after the engine has restarted', async () => {
    const on = machine({ persistence: 'Disabled' });
    const { power, aim, step } = await on.start();
    await aim(380);
    expect([on.limits(), power.drawsW]).toEqual([[350, 350], 450]);
    on.cards[1].isOpen = true;
    await step();
    expect([on.limits(), power.drawsW]).toEqual([[350, 280], 380]);
    on.cards[1].limitW = 350;
    await step(30_000);
    expect(on.limits()).toEqual([350, 280]);
    expect(on.said).toEqual([expect.stringMatching(/default power limit of GPU 1, because persistence mode is off/)]);
  });

  it("an owner's limit that the driver has dropped is not saved for ever", async () => {
    const on = machine({ persistence: 'Disabled', isOpen: true, limitW: 300 });
    const { aim } = await on.start();
    await aim(380);
    on.cards[1].isOpen = false;
    await aim(0);
    expect([existsSync(on.file), on.said]).toEqual([false, []]);
  });
});

describe('the original limit', () => {
  it('returns after a crash, also on a GPU that no longer trains', async () => {
    const on = machine({ limitW: 300 });
    await (await on.start()).aim(380);
    expect(on.limits()).toEqual([300, 230]);
    await on.start(['GPU-0']);
    expect([on.limits(), existsSync(on.file)]).toEqual([[300, 300], false]);
  });

  it('returns from a file of 0.7.0, and is kept there for a card that is not listed', async () => {
    const on = machine({ limitW: 210 });
    writeFileSync(on.file, '{"0":350,"1":300}');
    on.cards[0].isLost = true;
    await on.start();
    expect([on.limits(), readFileSync(on.file, 'utf8')]).toEqual([[210, 300], '{"0":350}']);
    on.cards[0].isLost = false;
    await on.start();
    expect([on.limits(), existsSync(on.file)]).toEqual([[350, 300], false]);
  });

  it('returns during a pause whose first attempt failed', async () => {
    const on = machine();
    const { aim } = await on.start();
    await aim(380);
    on.cards[1].refusal = 'timed out';
    await aim(0);
    expect(on.said).toEqual([expect.stringMatching(/"timed out".*not restored yet/)]);
    on.cards[1].refusal = undefined;
    await aim(0, 30_000);
    expect(on.limits()).toEqual([350, 350]);
  });
});

/** The first card has failed, so each query ends with status 15, as in nvidia-smi(1). */
const NVIDIA_SMI = `#!/bin/sh
case "$1" in
  *power.min_limit*) read limit < "$0.limit"; echo '${LOST}'; echo "GPU-1, 1, 50.00, 100.00, $limit, Enabled"; exit 15 ;;
  --id=GPU-1) echo "\${2#*=}" > "$0.limit" ;;
  *) exit 2 ;;
esac
`;
const SITE = `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
machine: { idleW: 40, trainW: 200, minTrainW: 80, gpuPowerLimit: true }
policy: { mode: always, powerCapW: 100, yieldGpu: false }
`;

it('a site caps the selected GPU until its island falls back to the CPU', async () => {
  const folder = scratch();
  const program = path.join(folder, 'nvidia-smi');
  writeFileSync(program, NVIDIA_SMI, { mode: 0o755 });
  writeFileSync(`${program}.limit`, '100\n');
  vi.stubEnv('PATH', folder);
  const limitW = (): number => Number(readFileSync(`${program}.limit`, 'utf8'));
  const site = await openSite({ site: parseSite(SITE, 'site.yaml'), folder, say() {} });
  try {
    site.trainsOn({ gpus: { vendor: 'nvidia' }, nvidiaUuids: ['GPU-1'] });
    // The capped GPU leaves 160 W, so 100 W above an idle 40 W is a duty cycle of one half.
    await expect.poll(() => [limitW(), site.governor.dutyShare]).toEqual([60, 0.5]);
    const engine = { name: 'embedded', device: 'CPU', precision: 'float32' };
    site.onSession(() => ({ link: 'joined', isTraining: true, engine }));
    await expect.poll(limitW).toBe(100);
  } finally {
    await site.close();
  }
});
