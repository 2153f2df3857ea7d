import { existsSync } from 'node:fs';
import path from 'node:path';
import type { HostedJob, JobQuote } from '../../src/api/schemas/community.ts';
import { type Job, NIGHT, writeJob } from './jobs.ts';
import { Machine, type World } from './machine.ts';
import type { Network } from './network.ts';
import type { Server } from './server.ts';

export const TENANT_CREDITS = 100;
const JOB_BUDGET = 2;
const LINK = { bitsPerS: 10e6, roundTripMs: 50, loss: 0.002 };

/** A laptop behind NAT. It runs no process between its commands. */
export class Tenant {
  readonly machine: Machine;

  private constructor(machine: Machine) {
    this.machine = machine;
  }

  static async logIn(name: string, server: Server, network: Network, world: World): Promise<Tenant> {
    const machine = new Machine(name, (await network.addHome(name, LINK)).namespace, world, { TZ: NIGHT.timeZone });
    await machine.heliotrope('login', await server.invite(name, TENANT_CREDITS));
    return new Tenant(machine);
  }

  async submit(job: Job): Promise<{ readonly id: string; readonly quote: JobQuote }> {
    const file = writeJob(job, this.machine.folder);
    const quote = JSON.parse(await this.machine.heliotrope('runs', 'quote', file, '--yes', '--json')) as JobQuote;
    return { id: (await this.submitFile(file, job.name)).id, quote };
  }

  async submitFile(file: string, name: string): Promise<HostedJob> {
    const options = ['--name', name, '--budget', `${JOB_BUDGET}`, '--yes', '--json'];
    return JSON.parse(await this.machine.heliotrope('runs', 'submit', file, ...options)) as HostedJob;
  }

  async jobs(): Promise<readonly HostedJob[]> {
    return JSON.parse(await this.machine.heliotrope('runs', 'status', '--json')) as HostedJob[];
  }

  /** @returns whether the model's weights arrived */
  async download({ id, name }: HostedJob): Promise<boolean> {
    await this.machine.heliotrope('runs', 'download', id, '--out', name);
    return existsSync(path.join(this.machine.folder, name, 'model.safetensors'));
  }
}
