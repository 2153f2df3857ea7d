import type { Browser, BrowserContextOptions, Page } from 'playwright-core';

export interface OpenDashboard {
  readonly origin: string;
  readonly browser: Browser;
  ask<T>(at: string): Promise<T>;
  open(options?: BrowserContextOptions): Promise<Page>;
  endHost(): Promise<void>;
  startHost(): Promise<void>;
  close(): Promise<void>;
}
export function openDashboard(runs: string): Promise<OpenDashboard>;
