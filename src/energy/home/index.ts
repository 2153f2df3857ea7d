/** Energy dispatch model of a home with PV, a battery and a grid connection. Pure. */

export {
  balance,
  balanceInto,
  checkHome,
  emptyFlows,
  emptyStep,
  type FlowsBuffer,
  type Home,
  importWh,
} from './balance.ts';
export { type Battery, batteryOf, NO_BATTERY } from './battery.ts';
export { householdShare } from './household.ts';
export { hoursLeft, reserveWh } from './reserve.ts';
