/** The cards are models. Nothing here ran on a GPU. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setImmediate as turn } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { thisSystem } from '../../../src/energy/meters/machine/system.ts';
import { noteNeededSpeed } from '../../../src/energy/provider/gpu/needed-speed.ts';
import { GpuPower } from '../../../src/energy/provider/gpu/power-cap.ts';

interface Card {
  readonly maxW: number;
  speed(limitW: number): number;
  drawW(limitW: number): number;
}

/**
 * Speed saturates with the limit. The constants follow the shape of Zeus's trace of BERT on an A40
 * (github.com/ml-energy/zeus): 88 % of the speed at 200 of 300 W, 57 % at 150 W, and at most 267 W drawn.
 */
const SATURATING: Card = {
  maxW: 300,
  speed: (limitW) => 1 - 0.43 * Math.exp((150 - limitW) / 39),
  drawW: (limitW) => Math.min(267, 0.95 * limitW),
};
/** A lower limit only keeps the rest of the PC on for longer. */
const LINEAR: Card = { maxW: 300, speed: (limitW) => limitW / 300, drawW: (limitW) => limitW };
const REST_W = 60;
const joulesPerToken = (card: Card, limitW: number): number => (REST_W + card.drawW(limitW)) / card.speed(limitW);

async function machineWith(card: Card, searches = true) {
  const folder = mkdtempSync(path.join(tmpdir(), 'gpu-search-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const state = { nowMs: 0, limitW: card.maxW, limitsW: [] as number[] };
  const run = async (_: string, [first, second]: readonly string[]): Promise<string> => {
    if (first!.endsWith('power.draw')) return `GPU-0, ${card.drawW(state.limitW).toFixed(2)}\n`;
    if (first!.startsWith('--query')) return `GPU-0, 0, 100.00, ${card.maxW}.00, ${state.limitW}.00, Enabled\n`;
    state.limitW = Number(second!.split('=')[1]);
    return 'All done.';
  };
  const system = { ...thisSystem, run, monotonicMs: () => state.nowMs };
  const power = (await GpuPower.open({ folder, machineW: card.maxW + REST_W, say() {}, system, searches }))!;
  await power.trainsOn(['GPU-0']);
  /** Trains for 20 minutes within a budget for the whole machine. @returns the final limit */
  const train = async (budgetW = card.maxW + REST_W): Promise<number> => {
    for (const untilMs = state.nowMs + 1_200_000; state.nowMs < untilMs;) {
      power.aim(budgetW);
      await turn();
      const stepMs = 10_000 / card.speed(state.limitW);
      state.nowMs += stepMs;
      state.limitsW.push(state.limitW);
      power.trained(16_384, stepMs);
      await turn();
    }
    return state.limitW;
  };
  return Object.assign(state, { train, power, need: (share: number) => noteNeededSpeed(folder, share, Date.now()) });
}

it.each([0.75, 0.9])('comes within 2 %% of the best limit that keeps %f of the speed', async (share) => {
  const machine = await machineWith(SATURATING);
  machine.need(share);
  const limitW = await machine.train();
  const isFast = (watts: number): boolean => SATURATING.speed(watts) >= share * SATURATING.speed(300);
  const allowed = Array.from({ length: 9 }, (_, i) => 100 + 25 * i).filter(isFast);
  const best = Math.min(...allowed.map((watts) => joulesPerToken(SATURATING, watts)));
  expect(isFast(limitW)).toBe(true);
  expect(joulesPerToken(SATURATING, limitW)).toBeLessThan(1.02 * best);
  await machine.power.release();
  expect(machine.limitW).toBe(300);
});

it('returns to the full limit when the deadline needs it, and during a pause', async () => {
  const machine = await machineWith(SATURATING);
  const limitW = await machine.train();
  expect(limitW).toBeLessThan(250);
  expect([await machine.train(0), await machine.train()]).toEqual([300, limitW]);
  machine.need(1);
  expect(await machine.train()).toBe(300);
});

it("stays within the owner's cap, and searches below it", async () => {
  const machine = await machineWith(SATURATING);
  expect(await machine.train(270 + REST_W)).toBe(210);
  expect(Math.max(...machine.limitsW)).toBe(270);
  machine.limitsW = [];
  await machine.train(195 + REST_W);
  expect(Math.max(...machine.limitsW)).toBeLessThanOrEqual(210);
});

it('keeps the limit where a lower one saves nothing, and without consent', async () => {
  expect(await (await machineWith(LINEAR)).train()).toBe(300);
  const machine = await machineWith(SATURATING, false);
  await machine.train();
  expect(new Set(machine.limitsW)).toEqual(new Set([300]));
});
