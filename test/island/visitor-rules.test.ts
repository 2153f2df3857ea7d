import { afterEach, describe, expect, it } from 'vitest';
import { type DeviceNow, VisitorRules, type VisitorSettings } from '../../src/island/browser/visitor-rules.ts';

const any: VisitorSettings = { isPaused: false, onBattery: false, inBackground: true, sunAt: null, dutyShare: 1 };
const mains: DeviceNow = { power: 'mains', isHidden: false };
const FREIBURG = { latitudeDeg: 48, longitudeDeg: 7.85 };
const NOON = Date.UTC(2026, 5, 21, 11, 30);
const MIDNIGHT = Date.UTC(2026, 5, 21, 23, 0);

const open: VisitorRules[] = [];
afterEach(() => {
  for (const rules of open.splice(0)) rules.close();
});
const rules = (wishes: Partial<VisitorSettings>, device = mains, nowMs = NOON): VisitorRules => {
  const made = new VisitorRules({ ...any, ...wishes }, device, 'Europe/Berlin', () => nowMs);
  open.push(made);
  return made;
};

describe("a visitor's rules", () => {
  it('allow training by default, including when the power source is unknown', () => {
    expect(rules({}).rest).toBeNull();
    expect(rules({}, { power: 'unknown', isHidden: true }).rest).toBeNull();
  });

  it.each<[string, Partial<VisitorSettings>, DeviceNow]>([
    ['paused-by-owner', { isPaused: true }, mains],
    ['on-battery', {}, { ...mains, power: 'battery' }],
    ['in-background', { inBackground: false }, { ...mains, isHidden: true }],
  ])('give the reason for a pause: %s', (reason, wishes, device) => {
    expect(rules(wishes, device).rest).toMatchObject({ state: 'away', reason, fix: expect.any(String) });
  });

  it('follow the sun at the given location, and predict its return', () => {
    expect(rules({ sunAt: FREIBURG }, mains, NOON).rest).toBeNull();
    const { rest } = rules({ sunAt: FREIBURG }, mains, MIDNIGHT);
    expect(rest).toMatchObject({ state: 'away', reason: 'no-sun' });
    const hour = new Date(1000 * rest!.next!.atS!).getUTCHours();
    expect([3, 4, 5, 6, 7]).toContain(hour);
    // It is noon there when it is midnight here.
    expect(rules({ sunAt: { latitudeDeg: -36.8, longitudeDeg: -172 } }, mains, MIDNIGHT).rest).toBeNull();
  });

  it('apply changes immediately and notify watchers', () => {
    const own = rules({});
    let told = 0;
    own.watch(() => told++);
    own.see({ ...mains, power: 'battery' });
    own.see({ ...mains, power: 'battery' });
    expect([own.rest?.reason, told]).toEqual(['on-battery', 1]);
    own.wish({ ...any, onBattery: true });
    expect([own.rest, told]).toEqual([null, 2]);
  });
});
