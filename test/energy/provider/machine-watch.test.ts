import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type System, thisSystem } from '../../../src/energy/meters/machine/system.ts';
import { decide, newMemory, policySchema } from '../../../src/energy/policy/index.ts';
import { MachineWatch } from '../../../src/energy/provider/inputs/machine-watch.ts';

/**
 * The formats are those of `nvidia-smi pmon`, Windows' GPU Engine counters, `ioreg`, and the kernel's documents on DRM
 * client usage stats and hwmon. The values are made up: no GPU produced them.
 */

const [GAME, OWN] = [4_000_001, process.pid];

function machine(platform: NodeJS.Platform, vendor: string, settings: object = {}) {
  const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-machine-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const write = (file: string, text: string): void => {
    mkdirSync(path.dirname(path.join(root, file)), { recursive: true });
    writeFileSync(path.join(root, file), text);
  };
  for (const pid of [GAME, OWN]) write(`proc/${pid}/comm`, pid === GAME ? 'game\n' : 'python\n');
  const state = { nowMs: 1e6, output: undefined as string | undefined, said: [] as string[] };
  const clock = (): number => state.nowMs;
  const system: System = { ...thisSystem, root, platform, run: async () => state.output, clock, monotonicMs: clock };
  const watch = new MachineWatch((sentence) => state.said.push(sentence), system);
  watch.trainsOnGpu(vendor);
  const policy = policySchema.parse({ mode: 'always', ...settings });
  let memory = newMemory(state.nowMs);
  /** Lets five seconds pass, and returns the policy's reason. */
  const sample = async (output?: string): Promise<string> => {
    Object.assign(state, { nowMs: state.nowMs + 5_000, output });
    await watch.poll(policy, null);
    const site = {
      power: { computeW: 200 },
      machine: { idleW: 40, leastW: 120, mostW: 200 },
      reservePercent: 0,
      isGridConnected: true,
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
      ...watch.now,
    };
    const decision = decide(site, {}, { policy, timeZone: 'UTC' }, memory, state.nowMs);
    memory = decision.memory;
    return decision.standing.reason;
  };
  return { root, write, state, watch, sample };
}

const pmon = (...rows: readonly (readonly [gpu: number, pid: number, sm: number | '-', name: string])[]): string =>
  [
    '# gpu         pid   type     sm    mem    enc    dec    jpg    ofa    command ',
    '# Idx           #    C/G      %      %      %      %      %      %    name ',
    ...rows.map(
      ([gpu, pid, sm, name]) => `    ${gpu}    ${pid}   C+G     ${sm}     90      -      -      -      -    ${name}  `,
    ),
    '',
  ].join('\n');

describe('another program on the GPU', () => {
  const PLAYING = pmon([0, OWN, 55, 'python'], [0, GAME, 44, 'Some Game.exe']);

  it('pauses training at its second sample, and for two minutes after its last', async () => {
    const { sample, state, watch } = machine('linux', 'nvidia');
    expect([await sample(PLAYING), await sample(PLAYING)]).toEqual(['at-work', 'gpu-busy']);
    expect(watch.now.otherGpuUse?.program).toBe('Some Game.exe');
    state.nowMs += 110_000;
    expect([await sample(pmon()), await sample(pmon())]).toEqual(['gpu-busy', 'at-work']);
  });

  it.each([
    ['the island itself', pmon([0, OWN, 99, 'python'], [0, GAME, '-', 'game'])],
    ['a video', pmon([0, OWN, 93, 'python'], [0, GAME, 6, 'firefox'])],
    ['the desktop', pmon([0, OWN, 70, 'python'], [0, GAME, 30, 'Xorg'])],
    ['a game on another GPU', pmon([0, OWN, 99, 'python'], [1, GAME, 99, 'game'])],
    ['the island under its id outside a container', pmon([0, 4_000_002, 99, '-'])],
  ])('is not %s', async (_, output) => {
    const { sample } = machine('linux', 'nvidia');
    expect([await sample(output), await sample(output), await sample(output)]).not.toContain('gpu-busy');
  });

  it('is ignored if the owner says so', async () => {
    const { sample } = machine('linux', 'nvidia', { yieldGpu: false });
    expect([await sample(PLAYING), await sample(PLAYING)]).toEqual(['at-work', 'at-work']);
  });

  it('is reported once as undetectable', async () => {
    const { sample, state } = machine('linux', 'nvidia');
    for (const output of [undefined, 'Not supported on the device(s)\n']) expect(await sample(output)).toBe('at-work');
    expect(state.said).toEqual([expect.stringContaining('does not report which programs use the GPU')]);
  });

  type Source = (busyS: number, on: ReturnType<typeof machine>) => string | undefined;
  const windows =
    (engine: string): Source =>
    (busyS) =>
      `pid_${GAME}_luid_0x00000000_0x0000C0DE_phys_0_eng_0_engtype_${engine}|${Math.round(1e7 * busyS)}|game\r\n`;
  const drm =
    (lines: (busyS: number, nowMs: number) => string): Source =>
    (busyS, { root, write, state }) => {
      write(
        `proc/${GAME}/fdinfo/7`,
        `pos:\t0\ndrm-client-id:\t9\ndrm-pdev:\t0000:03:00.0\n${lines(busyS, state.nowMs)}`,
      );
      rmSync(path.join(root, `proc/${GAME}/fd`), { recursive: true, force: true });
      mkdirSync(path.join(root, `proc/${GAME}/fd`));
      symlinkSync('/dev/dri/renderD128', path.join(root, `proc/${GAME}/fd/7`));
      return undefined;
    };
  const apple: Source = (busyS) =>
    `+-o AGXDeviceUserClient  <class AGXDeviceUserClient, id 0x1, !registered>\n    {\n      "AppUsage" = ({"API"="Metal","accumulatedGPUTime"=5},{"API"="Metal","accumulatedGPUTime"=${Math.round(1e9 * busyS)}})\n      "IOUserClientCreator" = "pid ${GAME}, game"\n    }\n`;

  it.each([
    ['Windows', 'win32', windows('3D'), 'gpu-busy'],
    ["Windows' video decoder", 'win32', windows('VideoDecode'), 'at-work'],
    ['macOS', 'darwin', apple, 'gpu-busy'],
    ['amdgpu', 'linux', drm((busyS) => `drm-engine-gfx:\t${Math.round(1e9 * busyS)} ns\n`), 'gpu-busy'],
    [
      'xe',
      'linux',
      drm((busyS, nowMs) => `drm-cycles-rcs:\t${Math.round(2e4 * busyS)}\ndrm-total-cycles-rcs:\t${20 * nowMs}\n`),
      'gpu-busy',
    ],
  ] as const)('counts at 20 % but not at 10 %: %s', async (_, platform, source, expected) => {
    const on = machine(platform, 'amd');
    let busyS = 1_000;
    const reasons: string[] = [];
    for (const share of [0.1, 0.1, 0.1, 0.2, 0.2]) {
      busyS += 5 * share;
      reasons.push(await on.sample(source(busyS, on)));
    }
    expect(reasons).toEqual(['at-work', 'at-work', 'at-work', 'at-work', expected]);
  });
});

describe('the temperature limit', () => {
  const settings = { yieldGpu: false, maxDeviceTemperatureC: 80 };

  it('pauses above the limit until the hottest GPU is 5 °C cooler', async () => {
    const { sample } = machine('win32', 'nvidia', settings);
    const reasons: string[] = [];
    for (const celsius of [60, 80, 81, 78, 75]) reasons.push(await sample(`41\r\n${celsius}\r\n[N/A]\r\n`));
    expect(reasons).toEqual(['at-work', 'at-work', 'too-hot', 'too-hot', 'at-work']);
  });

  it('starts no second query while nvidia-smi is slow', async () => {
    const answer = Promise.withResolvers<string>();
    let [nowMs, queries] = [0, 0];
    const run = (): Promise<string> => {
      queries++;
      return answer.promise;
    };
    const watch = new MachineWatch(() => {}, { ...thisSystem, run, monotonicMs: () => (nowMs += 10_000) });
    const polls = [1, 2].map(() => watch.poll(policySchema.parse(settings), null));
    answer.resolve('70\n');
    await Promise.all(polls);
    expect(queries).toBe(1);
  });

  it("reads Linux's CPU and GPU sensors but not a disk's, and says when there is none", async () => {
    const { sample, write, state } = machine('linux', 'amd', settings);
    const sensor = (index: number, name: string): void => {
      write(`sys/class/hwmon/hwmon${index}/name`, `${name}\n`);
      write(`sys/class/hwmon/hwmon${index}/temp1_input`, '85125\n');
    };
    sensor(0, 'nvme');
    expect(await sample()).toBe('at-work');
    expect(state.said).toEqual([expect.stringContaining('no temperature sensor')]);
    sensor(1, 'k10temp');
    expect(await sample()).toBe('too-hot');
  });
});
