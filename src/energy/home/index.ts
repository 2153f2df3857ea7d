/** Energy dispatch model of a home with PV, a battery and a grid connection. Pure. */
export {
  ALL_SOURCES,
  balance,
  balanceInto,
  type ComputeMayUse,
  checkHome,
  computeWh,
  emptyFlows,
  emptyStep,
  type FlowsBuffer,
  type Home,
  type HomeFlows,
  type HomeStep,
  importWh,
  type PvOrder,
} from './balance.ts';
export { type Battery, type BatteryState, batteryOf, checkBattery, checkStored, NO_BATTERY } from './battery.ts';
export { householdShare } from './household.ts';
export { hoursLeft, type ReserveSettings, reserveWh } from './reserve.ts';
export { type ComputeRule, type HomeTraces, runHome } from './run.ts';
