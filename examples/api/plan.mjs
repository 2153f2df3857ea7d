import { plan } from 'heliotrope';

const { plan: best, verdict } = await plan('7B', {
  islands: [
    { name: 'Norway', count: 2, device: 'h100', devices: 8, gCO2ePerKWh: 30 },
    { name: 'Texas', count: 2, device: 'h100', devices: 8, gCO2ePerKWh: 370 },
  ],
});
console.log(`feasible: ${verdict.works}`);
console.log(`${(best.calendarS / 86_400).toFixed(1)} days, with a merge every ${best.innerSteps} steps`);
