import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { loadOrCreateIdentity } from '../../src/coordinator/config/identity-file.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import type { RentalSummary } from '../../src/market/agents/tenant/tenant.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import { type Outcome, type Running, run, scratch, start } from './command.ts';

/** Starts a market process. Each participant has its own HELIOTROPE_HOME and shares nothing but the market. */
export async function openedMarket(words: readonly string[] = []) {
  const folder = scratch();
  const runs = ['--runs', path.join(folder, 'market')];
  const homeOf = (who: string): string => path.join(folder, who);
  const at = (who: string) => ({ HELIOTROPE_HOME: homeOf(who) });
  const market = start(['market', 'serve', '--port', '0', ...runs, ...words], folder);
  onTestFinished(() => void market.child.kill('SIGKILL'));
  await market.said(/--market '/);
  const url = /--market '([^']+)'/.exec(market.stderr())![1]!;

  const ask = async <T>(who: string, ...asked: readonly string[]): Promise<T> => {
    const { stdout, stderr, status } = await run([...asked, '--market', url, '--json'], folder, at(who));
    expect(status, stdout + stderr).toBe(0);
    return JSON.parse(stdout) as T;
  };
  /** Equivalent to `heliotrope market status`, but in-process because tests poll it. */
  const mine = async (who: string): Promise<ParticipantView> => {
    mkdirSync(homeOf(who), { recursive: true });
    return (await MarketClient.open(url, await loadOrCreateIdentity(path.join(homeOf(who), 'market.key')))).mine();
  };
  /** Starts a provider and resolves once its machine is offered. It runs until killed; its islands then exit too. */
  const provide = async (who: string, ...asked: readonly string[]): Promise<Running> => {
    const provider = start(['provide', '--market', url, '--threads', '1', ...asked], folder, at(who));
    onTestFinished(() => void provider.child.kill('SIGKILL'));
    await provider.said('offered as');
    return provider;
  };
  const operate = (...asked: readonly string[]): Promise<Outcome> => run([...asked, ...runs], folder);
  const fund = async (who: string, credits: string): Promise<void> => {
    const { status } = await operate('ledger', 'top-up', `funds:${(await mine(who)).key}`, credits);
    expect(status).toBe(0);
  };
  const train = (who: string, file: string, ...asked: readonly string[]): Running =>
    start(['train', file, '--on', 'market', '--market', url, '--port', '0', '--json', ...asked], folder, at(who));
  return { folder, homeOf, market, ask, mine, provide, operate, fund, train };
}

/** `provide` options for a home that always trains on request. */
export const ALWAYS = ['--yes', '--pv-peak', 'none', '--lat', '48', '--lon', '8', '--mode', 'always'];

/** Output of `train --on market --json`. */
export interface Trained {
  readonly tokens: number;
  readonly rented: RentalSummary;
  readonly islandDetails: Summary['islandDetails'];
}

export const sumOf = (numbers: readonly number[]): number => numbers.reduce((sum, each) => sum + each, 0);
