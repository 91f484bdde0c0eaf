'use strict';

const { rejectUnknownOptions } = require('../arguments.js');
const { invalidArgument } = require('../errors.js');
const { MESH_OPTIONS, Mesh } = require('../mesh.js');
const { loadCommon, loadCore } = require('./framework.js');
const { MODULE_OPTIONS, injectableGuard } = require('./guard.js');
const { pick } = require('./rules.js');
const { Startup } = require('./startup.js');

/** @import { AuthmeshModuleAsyncOptions, AuthmeshModuleOptions } from '../../types/nestjs.js' */

/** `types/nestjs.d.ts` documents it. */
class AuthmeshModule {
  /** Without its options, the module would leave every route open. */
  constructor() {
    throw invalidArgument('import AuthmeshModule.forRoot(options) or AuthmeshModule.forRootAsync(options), once');
  }

  /** @param {AuthmeshModuleOptions} options */
  static forRoot(options) {
    return AuthmeshModule.forRootAsync({ useFactory: () => options });
  }

  /** @param {AuthmeshModuleAsyncOptions} options */
  static forRootAsync(options) {
    const { ConfigurableModuleBuilder } = loadCommon();
    const { APP_GUARD, DiscoveryModule, DiscoveryService } = loadCore();

    const builder = new ConfigurableModuleBuilder({ optionsInjectionToken: MODULE_OPTIONS });
    const { ConfigurableModuleClass } = builder.setFactoryMethodName('createAuthmeshOptions').build();
    const { imports, providers } = ConfigurableModuleClass.registerAsync(options);

    const Guard = injectableGuard();
    /** @param {ConstructorParameters<typeof Startup>} args */
    const createStartup = (...args) => new Startup(...args);
    return {
      module: AuthmeshCoreModule,
      global: true,
      imports: [...imports, DiscoveryModule],
      providers: [
        ...providers,
        Guard,
        { provide: APP_GUARD, useExisting: Guard },
        { provide: Mesh, inject: [MODULE_OPTIONS], useFactory: createMesh },
        { provide: Startup, inject: [Guard, DiscoveryService], useFactory: createStartup },
      ],
      exports: [Guard, Mesh, MODULE_OPTIONS],
    };
  }
}

class AuthmeshCoreModule {}

/** @param {AuthmeshModuleOptions} options */
function createMesh(options) {
  rejectUnknownOptions(options, ['url', 'guard', 'messageToken', ...MESH_OPTIONS]);
  const { url = '' } = options;
  const log = new (loadCommon().Logger)('authmesh');
  const logger = options.logger ?? { info: log.log.bind(log), warn: log.warn.bind(log) };
  const mesh = new Mesh(typeof url === 'string' ? url.split(',') : url, { ...pick(options, MESH_OPTIONS), logger });
  // This is the last hook, so running requests can still use the mesh. A test's replacement stays open for the next test.
  return Object.assign(mesh, { onApplicationShutdown: () => mesh.close() });
}

module.exports = { AuthmeshModule };
