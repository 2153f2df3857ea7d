import { usesIslandPerDevice } from '../config/defaults/fine-tune-defaults.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { countLocalDevices } from './local-devices.ts';

/** Gives a job that is yet to be prepared the number of islands with which it trains on this machine. */
export const withLocalIslands = async (job: Job): Promise<Job> =>
  usesIslandPerDevice(job) ? { ...job, islands: await countLocalDevices({}, process.env) } : job;
