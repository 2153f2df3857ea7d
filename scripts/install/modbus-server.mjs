/** Installs pymodbus, pysunspec2 and huawei-solar from PyPI, for test/real/modbus.test.ts. */
import { pythonProgram } from './own-environment.mjs';

const { find, main } = pythonProgram('modbus', ['pymodbus==3.17.0', 'pysunspec2==1.3.7', 'huawei-solar==3.0.7']);
export const findModbusPython = find;

if (import.meta.main) main();
